"""Writes a chat template's transitions as a Go template, which is the only kind that Ollama reads before 0.30."""

from __future__ import annotations

import re
from collections.abc import Mapping

from haloforge.export.transitions import MARK, SYSTEM, THOUGHT, TOOL, Situation, Transitions

_CONDITIONS = {
    "has_system": "$.System",
    "has_tools": "$.Tools",
    "is_current": "ge $index $lastQuestion",
    "has_calls": "$message.ToolCalls",
    "has_thought": "$message.Thinking",
}
"""The Go expression for each flag of a `Situation`."""
_PLACEHOLDER = re.compile(rf"({SYSTEM}|{THOUGHT}|{re.escape(TOOL)}.*{re.escape(TOOL)}|{MARK}-date\(.*?\))", re.S)
_MONTHS = (
    *("January", "February", "March", "April", "May", "June"),
    *("July", "August", "September", "October", "November", "December"),
)
_DATE_SLICES = {"%Y": "0 4", "%m": "5 7", "%d": "8 10", "%F": "0 10"}
"""Where each of strftime's fields lies in Ollama's `currentDate`."""


def write_conversation(transitions: Transitions) -> str:
    """Return the template of a prompt. It uses the definitions of `write_definitions`."""

    def write_part(part: str, content: str) -> str:
        return _write_transition(transitions, part) + content + '{{ $previous = "' + part + '" }}'

    def write_message(role: str) -> str:
        return write_part(role, _write_text("$message.Content", role in transitions.trimmed))

    lines = [
        '{{ $previous := "start" }}{{ $lastQuestion := 0 }}',
        "{{ range $index, $message := .Messages }}",
        choose('eq .Role "user"', "{{ $lastQuestion = $index }}") + "{{ end }}",
        "{{ range $index, $message := .Messages }}",
        choose('eq .Role "user"', write_message("user")),
        choose('and (eq .Role "assistant") (or .Content (not $message.ToolCalls))', write_message("assistant")),
    ]
    if transitions.call:
        lines.append("{{ range $call := .ToolCalls }}" + write_part("call", _write_call(transitions)) + "{{ end }}")
        lines.append(choose('eq .Role "tool"', write_message("tool")))

    # A last message of the assistant stays open, as a prefill.
    lines += ["{{ end }}", choose('ne $previous "assistant"', _write_transition(transitions, "end"))]
    return "".join(lines)


def declare_tags(transitions: Transitions, thinks: bool) -> str:
    """Return a part that is never rendered, from which Ollama learns the tags that mark a thought and a tool call."""
    declarations = ""
    if thinks:
        declarations += "{{ range .Messages }}<think>{{ .Thinking }}</think>{{ end }}"
    for situation, text in transitions.texts.items():
        if (situation.previous, situation.part) == ("assistant", "call"):
            declarations += choose(".ToolCalls", _escape(text))
            break
    return choose("false", declarations) if declarations else ""


def write_definitions(template: str) -> str:
    """Return the definitions of the named templates that this one calls."""
    definitions = {"tool": _TOOL, "property": _PROPERTY, "json": _JSON, "trim": _TRIM}
    written = ""
    for name, body in definitions.items():
        if f'template "{name}"' in template + written:
            written += '{{ define "' + name + '" }}' + body + "{{ end }}"
    return written


def _write_transition(transitions: Transitions, part: str) -> str:
    """Return the text before a part. After a part that was never probed before it, that is the first one found."""
    by_previous: dict[str, dict[Situation, str]] = {}
    for situation, text in transitions.texts.items():
        if situation.part == part:
            by_previous.setdefault(situation.previous, {})[situation] = _fill_in(text, transitions)

    template = ""
    for number, (previous, texts) in enumerate(by_previous.items()):
        branch = _branch(texts, list(_CONDITIONS))
        template = choose(f'eq $previous "{previous}"', branch, template) if number else branch
    return template


def _branch(texts: Mapping[Situation, str], flags: list[str]) -> str:
    """Return a template that chooses among the texts, and tests only those flags that make a difference."""
    if not flags:
        return next(iter(texts.values()))

    flag, *later_flags = flags
    with_flag = {situation: text for situation, text in texts.items() if getattr(situation, flag)}
    without_flag = {situation: text for situation, text in texts.items() if not getattr(situation, flag)}
    if not with_flag or not without_flag:
        return _branch(texts, later_flags)
    return choose(_CONDITIONS[flag], _branch(with_flag, later_flags), _branch(without_flag, later_flags))


def _fill_in(text: str, transitions: Transitions) -> str:
    """Replace the markers in a transition with what Ollama puts there."""
    template = ""
    for piece in _PLACEHOLDER.split(text):
        if piece == SYSTEM:
            template += _write_text("$.System", "system" in transitions.trimmed)
        elif piece == THOUGHT:
            template += _write_text("$message.Thinking", trims=True)
        elif piece.startswith(TOOL):
            separator = _escape(piece.removeprefix(TOOL).removesuffix(TOOL))
            template += _join("$.Tools", '{{ template "tool" $item }}', separator)
        elif piece.startswith(f"{MARK}-date("):
            template += _write_date(piece.partition("(")[2].removesuffix(")"))
        else:
            template += _escape(piece)
    return template


def _write_text(expression: str, trims: bool) -> str:
    return '{{ template "trim" ' + expression + " }}" if trims else "{{ " + expression + " }}"


def _write_date(date_format: str) -> str:
    template = ""
    for piece in re.split(r"(%[YmdFbB])", date_format):
        if piece in _DATE_SLICES:
            template += "{{ slice currentDate " + _DATE_SLICES[piece] + " }}"
        elif piece in ("%b", "%B"):
            for number, month in enumerate(_MONTHS, start=1):
                template += choose(f'eq (slice currentDate 5 7) "{number:02}"', month[:3] if piece == "%b" else month)
        else:
            template += _escape(piece)
    return template


def _write_call(transitions: Transitions) -> str:
    """Return the template of a call, from the tool's name to the end of its arguments."""
    find_required = (
        "{{ $required := $.Nothing }}{{ range $.Tools }}"
        + choose("eq .Function.Name $call.Function.Name", "{{ $required = .Function.Parameters.Required }}")
        + "{{ end }}"
    )
    name = find_required + "{{ $call.Function.Name }}"
    as_json = '{{ template "json" $value }}'

    if not transitions.has_xml_calls:
        key = "parameters" if '"parameters"' in transitions.call else "arguments"
        entries = _join_entries("$call.Function.Arguments", _JSON_KEY + as_json, ", ")
        return f'{name}", "{key}": ' + _OPEN_BRACE + entries + "}"

    if "True" in transitions.call:  # Qwen3.5 spells truth values as Python does
        as_json = choose(_has_type("$value", "bool"), choose("$value", "True", "False"), as_json)
    value = choose(_has_type("$value", "string"), "{{ $value }}", as_json)
    parameter = "<parameter={{ $key }}>\n" + value + "\n</parameter>\n"
    return name + ">\n" + _join_entries("$call.Function.Arguments", parameter, "")


def _join_entries(mapping: str, entry: str, separator: str) -> str:
    """Return a loop over a map's `$key` and `$value`, with the keys in `$required` first.

    Ollama has sorted the map. Only the list of required keys still has the order of the function's signature.
    """
    each_entry = "{{ range $key, $value := $entries }}"
    written = "{{ $separator }}" + entry + '{{ $separator = "' + separator + '" }}'
    return "".join(
        (
            "{{ $entries := " + mapping + ' }}{{ $separator := "" }}',
            "{{ range $name := $required }}" + each_entry + choose("eq $key $name", written),
            "{{ end }}{{ end }}",
            each_entry + "{{ $isOptional := true }}",
            "{{ range $required }}" + choose("eq . $key", "{{ $isOptional = false }}") + "{{ end }}",
            choose("$isOptional", written) + "{{ end }}",
        )
    )


def _join(items: str, body: str, separator: str) -> str:
    return "{{ range $number, $item := " + items + " }}" + choose("$number", separator) + body + "{{ end }}"


def choose(condition: str, then: str, otherwise: str = "") -> str:
    if then == otherwise:
        return then
    return "{{ if " + condition + " }}" + then + ("{{ else }}" + otherwise if otherwise else "") + "{{ end }}"


def _has_type(expression: str, *go_types: str) -> str:
    return f'eq (printf "%T" {expression}) ' + " ".join(f'"{go_type}"' for go_type in go_types)


def _escape(text: str) -> str:
    """Escape any brace that would open a Go action, and any quote that would end the Modelfile's string."""
    return re.sub(r'\{(?=\{|\Z)|"(?="")', lambda match: f'{{{{ "\\x{ord(match[0]):02x}" }}}}', text)


# Ollama's own `json` leaves out the spaces, escapes `<` and `&`, and reorders a schema's keys. The definitions below
# write JSON as transformers does, because the model was trained on those tokens.
_OPEN_BRACE = _escape("{")
_JSON_KEY = '{{ printf "%q" $key }}: '
_JSON = choose(
    _has_type(".", "string"),
    '{{ printf "%q" . }}',
    choose(
        _has_type(".", "[]interface {}", "[]string", "api.PropertyType"),
        "[" + _join(".", '{{ template "json" $item }}', ", ") + "]",
        choose(
            _has_type(".", "map[string]interface {}"),
            _OPEN_BRACE
            + '{{ $separator := "" }}{{ range $key, $value := . }}{{ $separator }}'
            + _JSON_KEY
            + '{{ template "json" $value }}{{ $separator = ", " }}{{ end }}}',
            "{{ json . }}",
        ),
    ),
)


def _write_properties(mapping: str) -> str:
    entries = _join_entries(mapping, _JSON_KEY + '{{ template "property" $value }}', ", ")
    required = choose("$required", ', "required": {{ template "json" $required }}')
    return '{{ $required := .Required }}"properties": ' + _OPEN_BRACE + entries + "}" + required


def _write_field(name: str, value: str) -> str:
    return choose(name, "{{ $comma }}" + value + '{{ $comma = ", " }}')


_TYPE = choose("eq (len .Type) 1", "{{ json .Type }}", '{{ template "json" .Type }}')
_PROPERTY = "".join(
    (
        _OPEN_BRACE + '{{ $comma := "" }}',
        _write_field(".AnyOf", '"anyOf": [' + _join(".AnyOf", '{{ template "property" $item }}', ", ") + "]"),
        _write_field(".Type", '"type": ' + _TYPE),
        _write_field(".Items", '"items": {{ template "json" .Items }}'),
        _write_field(".Enum", '"enum": {{ template "json" .Enum }}'),
        _write_field(".Properties", _write_properties(".Properties.ToMap")),
        _write_field(".Description", '"description": {{ printf "%q" .Description }}'),
        "}",
    )
)
_TOOL = "".join(
    (
        '{"type": "function", "function": {"name": {{ printf "%q" .Function.Name }}, ',
        '"description": {{ printf "%q" .Function.Description }}, "parameters": {"type": "object", ',
        "{{ with .Function.Parameters }}" + _write_properties(".Properties") + "{{ end }}}}}",
    )
)

# Go templates have neither a function that trims nor subtraction. `len (slice . 1)` is the index of the last byte.
_WHITESPACE = r'" " "\n" "\t" "\r"'
_TRIM = choose(
    ".",
    "{{ $last := len (slice . 1) }}"
    + choose(
        f"eq (slice . 0 1) {_WHITESPACE}",
        '{{ template "trim" slice . 1 }}',
        choose(f"eq (slice . $last) {_WHITESPACE}", '{{ template "trim" slice . 0 $last }}', "{{ . }}"),
    ),
)
