"""Turns prompts that a chat template has rendered back into messages. The model's own template is applied later."""

from __future__ import annotations

import re

from haloforge.core.records import Turn

END_MARKS = (
    "<|im_end|>", "<|eot_id|>", "<end_of_turn>", "</s>", "<|end|>", "<|endoftext|>", "<｜end▁of▁sentence｜>", "<|EOT|>",
    "<|end_of_text|>", "<turn|>", "<|return|>",
)  # fmt: skip
"""The tokens that end a turn."""
_START = re.compile(r"\s*(?:<s>|<bos>|<\|begin_of_text\|>|<｜begin▁of▁sentence｜>)?\s*")
_ROLE = r"(system|developer|user|assistant|model)"
_HEADS = (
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
_HEAD_OF_FALCON = r"(?:\A|\n\n)(User|Assistant): ?"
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
_SYSTEM_OF_LLAMA_2 = re.compile(r"\s*<<SYS>>(.*?)<</SYS>>(.*)", re.S)


def unwrap_prompt(text: str) -> tuple[Turn, ...]:
    """Return the messages of a text that a chat template has written; none if it is no such text.

    They end with the user's, or with what the prompt has of the answer.
    """
    is_falcon = text.rstrip().endswith("\n\nAssistant:")
    if "<" not in text and "[INST]" not in text and "### Response:" not in text and not is_falcon:
        return ()

    text = _ADDED_BY_TEMPLATE.sub("", text)
    start = _START.match(text)
    assert start

    heads = (*_HEADS, _HEAD_OF_FALCON) if is_falcon else _HEADS
    for head in heads:
        before, *parts = re.split(head, text[start.end() :], flags=re.I | re.M)
        roles = [_ROLES.get(role.lower(), role.lower()) for role in parts[::2]]
        may_have_system = head == _HEAD_OF_FALCON or start[0].strip() or before.startswith("Below is an instruction")
        if "user" not in roles or (before.strip() and not may_have_system) or ("###" in head and len(roles) < 2):
            continue

        turns = [Turn("system", before.strip())] if before.strip() else []
        for role, content in zip(roles, parts[1::2], strict=True):
            if role == "user" and (both := _SYSTEM_OF_LLAMA_2.match(content)):
                turns.append(Turn("system", both[1].strip()))
                content = both[2]
            turns.append(Turn(role, remove_end_mark(content).strip()))
        opening = [Turn("assistant", parts[-1])] if parts[-1].strip() else []
        return (*turns[:-1], *opening) if roles[-1] == "assistant" else tuple(turns)
    return ()


def remove_end_mark(text: str) -> str:
    """Return `text` without the marks that end its turn."""
    while mark := next((mark for mark in END_MARKS if text.rstrip().endswith(mark)), ""):
        text = text.rstrip().removesuffix(mark)
    return text
