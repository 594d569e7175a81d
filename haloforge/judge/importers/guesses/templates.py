"""Turns prompts that a chat template has rendered back into messages. The model's own template is applied later."""

from __future__ import annotations

import re

from haloforge.core.records import Turn

END_MARKS = (
    "<|im_end|>", "<|eot_id|>", "<end_of_turn>", "</s>", "<|end|>", "<|endoftext|>", "<｜end▁of▁sentence｜>", "<|EOT|>",
    "<|end_of_text|>", "<turn|>", "<|return|>",
)  # fmt: skip
"""The tokens that end a turn."""
_BEGIN_OF_TEXT = re.compile(r"\s*(?:<s>|<bos>|<\|begin_of_text\|>|<｜begin▁of▁sentence｜>)?\s*")
_ROLE = r"(system|developer|user|assistant|model)"
_TURN_HEADERS = (
    rf"<\|im_start\|>{_ROLE}(?:\n|<\|im_sep\|>|\Z)",
    rf"<\|start_header_id\|>{_ROLE}<\|end_header_id\|>\n{{0,2}}",
    rf"<\|start_of_role\|>{_ROLE}<\|end_of_role\|>",
    rf"(?:<start_of_turn>|<\|turn>){_ROLE}(?:\n|\Z)",
    rf"<\|start\|>{_ROLE}(?:<\|channel\|>final)?(?:<\|message\|>|\Z)",
    rf"<[|｜]{_ROLE}[|｜]>\n?",
    r"(?:<s>)?\[(/?INST)\] ?",
    r"(?:^|(?=### Instruction:\n))### (Instruction|Response):[ \n]?",
)
"""Patterns for the start of a turn, one for each family of templates."""
_TEMPLATE_MARKS = ("<|", "<｜", "<start_of_turn>", "[INST]", "### Response:")
"""A text with those headers has one of these, which are found much sooner."""
_FALCON_TURN_HEADER = r"(?:\A|\n\n)(User|Assistant): ?"
"""Falcon's turns begin with plain words, which count only in a text that ends by asking for the assistant's turn."""
_ROLES = {
    "model": "assistant", "inst": "user", "/inst": "assistant", "instruction": "user", "response": "assistant",
    "developer": "system",
}  # fmt: skip
_ADDED_BY_TEMPLATE = re.compile(
    r"\A<\|start\|>system<\|message\|>[^<]*# Valid channels[^<]*<\|end\|>|(?<=developer<\|message\|>)# Instructions"
    r"|<\|channel>thought\n(?:<channel\|>|\Z)|(?<=<\|turn>system\n)<\|think\|>"
)
"""The settings that the templates of gpt-oss and Gemma 4 write into the turns."""
_LLAMA_2_SYSTEM_PROMPT = re.compile(r"\s*<<SYS>>(.*?)<</SYS>>(.*)", re.S)


def unwrap_prompt(text: str) -> tuple[Turn, ...]:
    """Return the messages of a text that a chat template has rendered, or none if it is plain text.

    The last message is the user's, or the assistant's if the prompt prefills the answer.
    """
    is_falcon = text.rstrip().endswith("\n\nAssistant:")
    has_template_marks = any(mark in text for mark in _TEMPLATE_MARKS)
    if not has_template_marks and not is_falcon:
        return ()

    text = _ADDED_BY_TEMPLATE.sub("", text)
    start = _BEGIN_OF_TEXT.match(text)
    assert start

    headers = (*_TURN_HEADERS, _FALCON_TURN_HEADER) if is_falcon else _TURN_HEADERS
    for header in headers:
        # `parts` alternates between roles and contents.
        preamble, *parts = re.split(header, text[start.end() :], flags=re.I | re.M)
        roles = [_ROLES.get(role.lower(), role.lower()) for role in parts[::2]]
        # In some templates, the text before the first header is a system prompt.
        may_have_system = (
            header == _FALCON_TURN_HEADER or start[0].strip() or preamble.startswith("Below is an instruction")
        )
        has_stray_preamble = preamble.strip() and not may_have_system
        is_lone_heading = "###" in header and len(roles) < 2
        if "user" not in roles or has_stray_preamble or is_lone_heading:
            continue

        turns = [Turn("system", preamble.strip())] if preamble.strip() else []
        for role, content in zip(roles, parts[1::2], strict=True):
            system_and_user = _LLAMA_2_SYSTEM_PROMPT.match(content)
            if role == "user" and system_and_user:
                turns.append(Turn("system", system_and_user[1].strip()))
                content = system_and_user[2]
            turns.append(Turn(role, remove_end_mark(content).strip()))

        prefill = [Turn("assistant", parts[-1])] if parts[-1].strip() else []
        return (*turns[:-1], *prefill) if roles[-1] == "assistant" else tuple(turns)
    return ()


def remove_end_mark(text: str) -> str:
    """Return `text` without the marks that end its turn."""
    while text.rstrip().endswith(END_MARKS):
        text = text.rstrip()
        mark = next(mark for mark in END_MARKS if text.endswith(mark))
        text = text.removesuffix(mark)
    return text
