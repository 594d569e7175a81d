"""Tells which columns of a database are about persons, so that prompts show no examples of them.

A column is personal by its name or by the form of its values. No list of names is complete, so in a table of persons
the rule is reversed: only categories, such as a city or a status, are not personal.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from functools import lru_cache

from haloforge.core.secrecy import split_name
from haloforge.judge.kinds.sql.databases import ColumnValues, read_tables, read_values

MAX_CATEGORIES = 50
EXAMPLES = 2
"""A prompt shows this many of a column's commonest values, so their form decides."""

# These patterns match names in snake case, with an underscore before each word.
_PERSON = (
    r"(?:person|people|individual|customer|client|cust|user|member|employee|emp|staff|worker|patient|student|pupil"
    r"|teacher|instructor|professor|doctor|physician|nurse|contact|guest|visitor|passenger|driver|owner|tenant|buyer"
    r"|seller|donor|applicant|candidate|subscriber|recipient|sender|author|manager|supervisor|assignee|holder|payee"
    r"|beneficiary|volunteer|participant|attendee|resident|spouse|guardian|mother|father|kin|salesperson|rep"
    r"|player|athlete|tutor|trainee|agent|borrower|voter|friend|reviewer|renter|shopper|caller|lawyer|inmate"
    r"|kunde|mitarbeiter|benutzer|cliente|usuario|empleado|paciente|utilisateur|employe)"
)
_OWN_DETAIL = (
    r"(?:(?:first|last|middle|given|family|maiden|sur|fore|nick|user|[fl])_?name|full_?name|login"
    r"|e_?mail(?:_?address)?|(?:tele|cell_?|mobile_?)?phone(?:_?(?:number|no))?|mobile|tel|fax"
    r"|dob|birth_?(?:date|day)|date_of_birth|ssn|social_security(?:_number)?|passport(?:_?(?:number|no))?"
    r"|(?:vor|nach)name|geburtsdatum|telefone?|tel[eé]fono|pr[eé]nom|apellidos?|cognome|sobrenome|correo|courriel"
    r"|姓名|电话|氏名|фамилия|телефон)"
)
_PERSONS_TABLE = re.compile(rf"_{_PERSON}(?:s|n|en)?(?:_(?:details|info|data|list|records))?$|_(?:profile|lead)s?$")
_OWN_DETAIL_COLUMN = re.compile(rf"_{_OWN_DETAIL}")
_PERSONAL_COLUMN = re.compile(
    rf"_(?:{_OWN_DETAIL}|{_PERSON}(?:_?name)?|by|assigned_to"
    r"|addr(?:ess)?(?:_?line)?|street|adresse|stra(?:ss|ß)e|direcci[oó]n|zip(?:_?code)?|post(?:al)?_?code|ip"
    r"|iban|(?:national|tax)_id|(?:account|card|licen[cs]e|insurance)_(?:number|no)|licen[cs]e_plate|salary"
    r"|diagnos[ie]s?|disease|illness|symptom|medication|prescription|allerg(?:y|ies)|disability"
    r"|religion|ethnicity|sexual_orientation|note|comment|remark|message)s?(?:_?\d)?$"
)
_PERSONAL_IN_PERSONS_TABLE = re.compile(r"^_(?:name|nom|nombre|nome|race|condition|treatment)$")
_CATEGORY_COLUMN = re.compile(
    r"_(?:city|town|state|province|region|county|country|nationality|language|currency|status|type|kind|category|class"
    r"|level|tier|plan|segment|role|position|title|department|dept|team|major|gender|sex|product|source|channel)"
    r"(?:_(?:name|code))?$"
)

_DATE = r"\d{4}[-/.]\d\d?[-/.]\d\d?|\d\d?[-/.]\d\d?[-/.]\d{2,4}(?!\d)|\d{4} ?[-/] ?\d{4}$"
_CONTACT = re.compile(r"[^\s@]@[^\s@]+\.\w|\+\d[\d ()./-]{6,}")
"""Matches an e-mail address or an international phone number."""
_OTHER_PERSONAL_FORM = re.compile(
    rf"^(?!{_DATE}|[\d,]+\.\d+$)(?=(?:\D*\d){{7}})[\d ()./-]+(?:x\d+)?$(?<!^\d{{8}})"  # a phone, card or id number
    r"|\d{3}\)?[ .-]\d{3}[ .-]\d{4}|^\d{1,3}(?:\.\d{1,3}){3}$"  # a phone number in a text, or an IP address
    r"|^[A-Z]{2}\d\d(?: ?[A-Z\d]){11,}$"  # an IBAN
    r"|(?i:^\d+\w? .*\b(?:street|st|avenue|ave|road|rd|lane|drive|way|blvd)\b|(?:stra(?:ss|ß)e|str\.|weg) \d)"
)
_FULL_NAME = re.compile(r"[^\W\da-z_][^\W\dA-Z_]+(?: [^\W\da-z_][\w.'-]*){1,2}")


@lru_cache(maxsize=16)
def list_personal_columns(digest: str) -> list[tuple[str, str]]:
    """Return (table, column) for each personal column of a snapshot that has texts."""
    personal = []
    for table, column_names in read_tables(digest).items():
        columns = [column for column in read_values(digest) if column.table == table]
        holds_persons = _is_table_of_persons(table, column_names, columns)
        personal += [(table, column.name) for column in columns if _is_personal(column, holds_persons)]
    return personal


def _is_personal(column: ColumnValues, holds_persons: bool) -> bool:
    name = split_name(column.name)
    if _PERSONAL_COLUMN.search(name) or any(map(has_personal_form, column.texts[:EXAMPLES])):
        return True
    if not holds_persons:
        return False

    # A store has a phone number too, and its `store_name` is nobody's.
    is_own_name = name == split_name(column.table).removesuffix("s") + "_name"
    if is_own_name and not any(map(_FULL_NAME.fullmatch, column.texts[:EXAMPLES])):
        return False
    return bool(_PERSONAL_IN_PERSONS_TABLE.search(name)) or not _is_category(name, column)


def _is_table_of_persons(table: str, column_names: Collection[str], columns: Sequence[ColumnValues]) -> bool:
    """Whether each row is a person. One that only mentions a person, as by `owner_email`, is not.

    Args:
        columns: the values of those of its columns that have texts.
    """
    if _PERSONS_TABLE.search(split_name(table)):
        return True
    if any(_OWN_DETAIL_COLUMN.fullmatch(split_name(name)) for name in column_names):
        return True
    unexplained = [column for column in columns if not _PERSONAL_COLUMN.search(split_name(column.name))]
    return any(_CONTACT.search(column.texts[0]) for column in unexplained)


def has_personal_form(text: str) -> bool:
    return bool(_CONTACT.search(text) or _OTHER_PERSONAL_FORM.search(text))


def _is_category(name: str, column: ColumnValues) -> bool:
    """Whether many rows share each value. A column of times counts too: the model must see how they are written."""
    is_time = re.match(_DATE, column.texts[0]) and re.search(r"_(?:at|on|since|date|time|joined|created|updated)", name)
    if _CATEGORY_COLUMN.search(name) or (is_time and "birth" not in name):
        return True

    repeats = len(column.texts) <= MAX_CATEGORIES and 3 * len(column.texts) <= 2 * column.rows
    return repeats and not all(map(_FULL_NAME.fullmatch, column.texts))
