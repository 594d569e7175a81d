"""Turns foreign files into rows, and foreign rows into haloforge's own. Every guess at what a user meant is here.

`sources/` finds and reads files, and `folders/` makes rows of folders of exercises. task_rows.py imports one row: it
applies the user's mapping (columns.py), the format of a public data set (`shapes/`), and then the `guesses/` on single
fields, and notes what became of each (field_use.py). task_files.py and answer_files.py read whole files that way, and
`conversations/` those to fine-tune on. mixed_rows.py tells the two sorts of row apart.
"""
