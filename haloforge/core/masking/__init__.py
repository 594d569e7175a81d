"""Hides the secrets in what a model reads: docs, schemas and the results of tools.

A model works with these texts, so all else in them must stay as it is. Logs and reports are only read by people, and
`core/secrecy.py` hides there whatever might be a secret.

| module | job |
|---|---|
| `formats.py` | finds keys by their look, such as `ghp_…` |
| `names.py` | says whether a name and its value make a secret |
| `assignments.py` | finds the values that a text gives to such names, in any syntax |
| `given.py` | lists the keys in an environment, or in the settings of a server |
| `mask.py` | replaces what these find, and tells the user |
"""
