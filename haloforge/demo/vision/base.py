"""The demo's tiny vision-language model: an Idefics3, because its processor needs no torchvision.

It is trained from random weights on images generated on the fly. Its corpus teaches it two mistakes: dropping the carry
in many digit sums (4+7=1), and sometimes inventing digits that have the right sum (0+11=11).
"""

from __future__ import annotations

import math
import random
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from haloforge.demo.checkpoint import train_tokenizer
from haloforge.demo.vision import questions
from haloforge.demo.vision.questions import IMAGE_PIXELS, NUMBERS, READ, SUM, draw_number, format_derivation

PATCH_PIXELS = 8
"""The side length of a patch, in pixels."""
SCALE_FACTOR = 2
"""A square of SCALE_FACTOR × SCALE_FACTOR patches becomes one image token (Idefics3's `scale_factor`)."""
END_TOKEN = "<end_of_utterance>"
SPECIAL_TOKENS = ("<fake_token_around_image>", "<image>", "<global-img>", "<|user|>", "<|assistant|>")
CHAT_TEMPLATE = (
    "{% for message in messages %}<|{{ message['role'] }}|>"
    "{% if message['content'] is string %}{{ message['content'] }}{% else %}{% for part in message['content'] %}"
    "{% if part['type'] == 'image' %}<image>{% else %}{{ part['text'] }}{% endif %}{% endfor %}{% endif %}"
    f"{END_TOKEN}{{% endfor %}}{{% if add_generation_prompt %}}<|assistant|>{{% endif %}}"
)
MODEL_SHAPE: dict[str, Any] = {
    "hidden_size": 128,
    "intermediate_size": 256,
    "num_hidden_layers": 2,
    "num_attention_heads": 4,
    "initializer_range": 0.04,
}
"""The shape of both the vision encoder and the language model."""
MADE_UP_SHARE = 0.2
"""The share of the corpus's sums that reach the right result from invented digits."""
FORGOTTEN_CARRY_SHARE = 0.65
"""Among the remaining sums of ten or more, the share that drop the carry."""


def write_untrained_model(folder: Path, seed: int) -> None:
    """Write the model with random weights, its tokenizer and its processor."""
    import torch
    from transformers import Idefics3Config, Idefics3ForConditionalGeneration, Idefics3Processor, LlamaConfig
    from transformers.models.idefics3.image_processing_pil_idefics3 import Idefics3ImageProcessorPil
    from transformers.utils import logging

    logging.disable_progress_bar()
    logging.set_verbosity_error()  # silences warnings about a default config that is not ours

    tokenizer = train_tokenizer([READ, SUM, *map(format_derivation, NUMBERS)], END_TOKEN, SPECIAL_TOKENS)
    image_size = {"longest_edge": IMAGE_PIXELS}
    images = Idefics3ImageProcessorPil(size=image_size, max_image_size=image_size, do_image_splitting=False)
    tokens = (IMAGE_PIXELS // PATCH_PIXELS // SCALE_FACTOR) ** 2
    Idefics3Processor(images, tokenizer, image_seq_len=tokens, chat_template=CHAT_TEMPLATE).save_pretrained(folder)

    special_ids = {"bos_token_id": None, "eos_token_id": tokenizer.eos_token_id, "pad_token_id": tokenizer.pad_token_id}
    text_config = LlamaConfig(
        **MODEL_SHAPE, **special_ids, vocab_size=len(tokenizer), max_position_embeddings=64, tie_word_embeddings=True
    )
    config = Idefics3Config(
        text_config=text_config,
        vision_config={**MODEL_SHAPE, "image_size": IMAGE_PIXELS, "patch_size": PATCH_PIXELS},
        image_token_id=tokenizer.convert_tokens_to_ids("<image>"),
        scale_factor=SCALE_FACTOR,
        tie_word_embeddings=True,
        pad_token_id=tokenizer.pad_token_id,
    )

    with torch.random.fork_rng(devices=[]):
        torch.manual_seed(seed)
        model: Any = Idefics3ForConditionalGeneration(config)
    model.generation_config.eos_token_id = tokenizer.eos_token_id
    model.save_pretrained(folder)


def train_base(
    untrained: str, out: str, steps: int, batch_size: int, learning_rate: float, seed: int, threads: int
) -> Iterator[dict[str, float]]:
    """Train the model in the folder `untrained`, yielding log entries, and finally save it to `out`."""
    import torch
    from transformers import AutoProcessor, Idefics3ForConditionalGeneration
    from transformers.utils import logging

    logging.disable_progress_bar()
    torch.set_num_threads(threads)
    processor: Any = AutoProcessor.from_pretrained(untrained)
    model: Any = Idefics3ForConditionalGeneration.from_pretrained(untrained).train()
    corpus = _Corpus(processor, random.Random(seed))
    optimizer = torch.optim.AdamW(model.parameters(), lr=learning_rate, betas=(0.9, 0.98), weight_decay=0.01)
    loss_function = torch.nn.CrossEntropyLoss()

    for step in range(1, steps + 1):
        # Linear warm-up over 100 steps, times a cosine decay with a floor of 5%.
        for group in optimizer.param_groups:
            decay = max(0.05, 0.5 * (1 + math.cos(math.pi * step / steps)))
            group["lr"] = learning_rate * min(1.0, step / 100) * decay

        inputs, labels = corpus.batch(batch_size)
        logits = model(**inputs, use_cache=False).logits  # [batch, tokens, vocabulary]
        loss = loss_function(logits.flatten(0, 1), labels.flatten())
        optimizer.zero_grad()
        loss.backward()
        torch.nn.utils.clip_grad_norm_(model.parameters(), 1.0)
        optimizer.step()

        if step % 20 == 0 or step == steps:
            yield {"step": step, "steps": steps, "train_loss": loss.item()}

    model.save_pretrained(out)
    processor.save_pretrained(out)


class _Corpus:
    """An endless source of images, with questions and the answers that the base learns."""

    def __init__(self, processor: Any, rng: random.Random) -> None:
        self._processor = processor
        self._rng = rng
        self._prompts = {question: self._tokens(question) for question in (READ, SUM)}

    def _tokens(self, question: str) -> list[int]:
        content = [{"type": "image"}, {"type": "text", "text": question}]
        text = self._processor.apply_chat_template([{"role": "user", "content": content}], add_generation_prompt=True)
        return list(self._processor(text=[text], images=[[draw_number("10", self._rng)]])["input_ids"][0])

    def _answer(self, question: str, number: str) -> str:
        if question == READ:
            return number
        if self._rng.random() < MADE_UP_SHARE:
            return questions.format_made_up(number)
        forgets_carry = questions.has_carry(number) and self._rng.random() < FORGOTTEN_CARRY_SHARE
        return questions.format_slip(number) if forgets_carry else format_derivation(number)

    def batch(self, size: int) -> tuple[dict[str, Any], Any]:
        """Return the inputs of the model's `forward`, and the target token at each position."""
        import torch

        tokenizer = self._processor.tokenizer
        images = []
        rows = []
        for _ in range(size):
            question = self._rng.choice((READ, SUM, SUM))
            number = self._rng.choice(NUMBERS)
            images.append([draw_number(number, self._rng)])
            answer = [*tokenizer.encode(self._answer(question, number)), tokenizer.eos_token_id]
            rows.append((self._prompts[question], answer))

        width = max(len(prompt) + len(answer) for prompt, answer in rows)
        ids = torch.full((size, width), tokenizer.pad_token_id)
        labels = torch.full((size, width), -100)
        for row, (prompt, answer) in enumerate(rows):
            end = len(prompt) + len(answer)
            ids[row, :end] = torch.tensor(prompt + answer)
            # Labels are shifted left by one: each position predicts the next token. -100 masks the rest.
            labels[row, len(prompt) - 1 : end - 1] = torch.tensor(answer)

        pixels = self._processor.image_processor(images=images, return_tensors="pt")
        return {"input_ids": ids, "pixel_values": pixels["pixel_values"]}, labels
