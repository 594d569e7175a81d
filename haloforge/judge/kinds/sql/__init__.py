"""SQL: queries to an SQLite database, run by Python's sqlite3 in the sandbox and judged by their rows.

kind.py        reads and writes rows, and sends a database to other nodes
prompting.py   writes the schema and values that precede a question
engines.py     refuses the databases of other engines
databases.py   keeps one read-only snapshot of each database, named after its content
extract.py     finds the query in a model's answer, with SQLite's parser
verifier.py    runs reference and answer, on the database and on changed copies of it
running.py     runs queries in the sandbox
tool.py        the tool with which a model queries the database
comparing.py   decides whether two results are the same
text.py        reads and rewrites a query without parsing it
inside.py, copies/   run in the sandbox
"""
