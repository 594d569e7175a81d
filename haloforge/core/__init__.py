"""What every package needs: errors, records, files and paths. Imports nothing else of haloforge."""

import sys

MAX_NUMBER_DIGITS = 100_000
"""The most digits of a number in a task or an answer. Converting one takes quadratic time, so there is a limit."""

# Public tests hold numbers beyond Python's own limit of 4,300 digits. A higher limit, or none (0), is left as it is.
if 0 < sys.get_int_max_str_digits() < MAX_NUMBER_DIGITS:
    sys.set_int_max_str_digits(MAX_NUMBER_DIGITS)
