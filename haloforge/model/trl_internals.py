"""The part of TRL that reads answers, which its top level does not export. Importing this module loads TRL.

tests/model/test_trl_form.py checks it against the installed release.
"""

from trl.chat_template_utils import parse_response

__all__ = ["parse_response"]
