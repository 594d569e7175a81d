"""Tiny random models that see, with their processors, and pictures to show them."""

from __future__ import annotations

from pathlib import Path

from haloforge.core.records import ImageFile
from haloforge.judge.importers.guesses.images import parse_images

TEMPLATE = (
    "{% for m in messages %}<|{{ m['role'] }}|>{% if m['content'] is string %}{{ m['content'] }}{% else %}"
    "{% for part in m['content'] %}{% if part['type'] == 'image' %}<image>{% else %}{{ part['text'] }}{% endif %}"
    "{% endfor %}{% endif %}<end_of_utterance>{% endfor %}{% if add_generation_prompt %}<|assistant|>{% endif %}"
)
SHAPE = {
    "hidden_size": 64,
    "num_hidden_layers": 2,
    "num_attention_heads": 2,
    "num_key_value_heads": 1,
    "intermediate_size": 128,
    "initializer_range": 0.08,
    "max_position_embeddings": 512,
    "tie_word_embeddings": True,
}
"""Of each language model."""
MARKS = ("<fake_token_around_image>", "<image>", "<end_of_utterance>", "<global-img>", "<|user|>", "<|assistant|>")


def build_seeing_model(folder: Path, size: int = 32, seed: int = 0) -> Path:
    """A random Idefics3 for pictures of `size` pixels, each of which takes 4 tokens and 3 marks."""
    import torch
    from transformers import Idefics3Config, Idefics3ForConditionalGeneration, Idefics3Processor, LlamaConfig
    from transformers.models.idefics3.image_processing_pil_idefics3 import Idefics3ImageProcessorPil

    from tests.support.tiny_models import build_tokenizer

    tokenizer = build_tokenizer(folder)
    tokenizer.add_special_tokens({"additional_special_tokens": list(MARKS)})
    tokenizer.eos_token, tokenizer.chat_template = "<end_of_utterance>", TEMPLATE
    edge = {"longest_edge": size}
    pictures = Idefics3ImageProcessorPil(size=edge, max_image_size=edge, do_image_splitting=False)
    Idefics3Processor(pictures, tokenizer, image_seq_len=4, chat_template=TEMPLATE).save_pretrained(folder)
    torch.manual_seed(seed)
    config = Idefics3Config(
        image_token_id=tokenizer.convert_tokens_to_ids("<image>"),
        scale_factor=2,
        tie_word_embeddings=True,
        pad_token_id=tokenizer.pad_token_id,
        text_config=LlamaConfig(**_language_model(tokenizer)),
        vision_config={"image_size": size, "patch_size": 8, **SHAPE},
    )
    model = Idefics3ForConditionalGeneration(config)
    model.generation_config.eos_token_id = tokenizer.eos_token_id
    model.save_pretrained(folder)
    return folder


def _language_model(tokenizer) -> dict:
    return {
        **SHAPE,
        "vocab_size": len(tokenizer),
        "bos_token_id": None,
        "eos_token_id": tokenizer.eos_token_id,
        "pad_token_id": tokenizer.pad_token_id,
    }


def _tokenizer(folder: Path, marks: tuple[str, ...], picture: str):
    from tests.support.tiny_models import build_tokenizer

    tokenizer = build_tokenizer(folder)
    tokenizer.add_special_tokens({"additional_special_tokens": [*marks, "<|user|>", "<|assistant|>"]})
    tokenizer.chat_template = TEMPLATE.replace("<image>", picture).replace("<end_of_utterance>", "<|im_end|>")
    return tokenizer


def build_qwen(folder: Path, kind: str = "qwen2_vl") -> Path:
    """A random Qwen2-VL or Qwen2.5-VL. Needs torchvision."""
    import torch
    import transformers
    from transformers import AutoConfig, AutoModelForImageTextToText

    marks = ("<|vision_start|>", "<|vision_end|>", "<|image_pad|>", "<|video_pad|>")
    tokenizer = _tokenizer(folder, marks, "<|vision_start|><|image_pad|><|vision_end|>")
    start, end, image, video = tokenizer.convert_tokens_to_ids(list(marks))
    eyes = {"depth": 2, "hidden_size": 64, "num_heads": 2, "patch_size": 14}
    if kind == "qwen2_vl":
        eyes |= {"embed_dim": 64, "mlp_ratio": 2}
    else:
        eyes |= {"out_hidden_size": 64, "intermediate_size": 128, "fullatt_block_indexes": [1], "window_size": 112}
    turns = {"rope_type": "default", "mrope_section": [4, 6, 6], "rope_theta": 10000.0}
    config = AutoConfig.for_model(
        kind,
        text_config={**_language_model(tokenizer), "rope_parameters": turns},
        vision_config=eyes,
        image_token_id=image,
        video_token_id=video,
        vision_start_token_id=start,
        vision_end_token_id=end,
        tie_word_embeddings=True,
    )
    torch.manual_seed(0)
    AutoModelForImageTextToText.from_config(config).save_pretrained(folder)
    pictures = transformers.Qwen2VLImageProcessor(min_pixels=28 * 28, max_pixels=28 * 28 * 16)
    name = {"qwen2_vl": "Qwen2VLProcessor", "qwen2_5_vl": "Qwen2_5_VLProcessor"}[kind]
    processor = getattr(transformers, name)(
        pictures, tokenizer, transformers.Qwen2VLVideoProcessor(), chat_template=tokenizer.chat_template
    )
    processor.save_pretrained(folder)
    return folder


def build_llava(folder: Path) -> Path:
    """A random LLaVA, whose weights have the names of the published ones. Needs torchvision."""
    import torch
    from safetensors.torch import load_file, save_file
    from transformers import (
        CLIPImageProcessor,
        CLIPVisionConfig,
        LlamaConfig,
        LlavaConfig,
        LlavaForConditionalGeneration,
        LlavaProcessor,
    )

    tokenizer = _tokenizer(folder, ("<image>",), "<image>\n")
    eyes = {"hidden_size": 64, "num_hidden_layers": 3, "num_attention_heads": 2, "intermediate_size": 128}
    config = LlavaConfig(
        text_config=LlamaConfig(**_language_model(tokenizer)),
        vision_config=CLIPVisionConfig(**eyes, image_size=28, patch_size=14, projection_dim=64, initializer_range=0.08),
        image_token_index=tokenizer.convert_tokens_to_ids("<image>"),
        tie_word_embeddings=True,
    )
    torch.manual_seed(0)
    LlavaForConditionalGeneration(config).save_pretrained(folder)
    weights = load_file(folder / "model.safetensors")
    published = {name.replace("vision_tower.", "vision_tower.vision_model."): w for name, w in weights.items()}
    save_file(published, folder / "model.safetensors", metadata={"format": "pt"})
    pictures = CLIPImageProcessor(size={"shortest_edge": 28}, crop_size={"height": 28, "width": 28})
    LlavaProcessor(
        pictures,
        tokenizer,
        patch_size=14,
        vision_feature_select_strategy="default",
        chat_template=tokenizer.chat_template,
        num_additional_image_tokens=1,
    ).save_pretrained(folder)
    return folder


def draw(folder: Path, *colours: str, size: tuple[int, int] = (40, 30)) -> tuple[ImageFile, ...]:
    """Pictures of one colour each, with a dark corner."""
    from PIL import Image

    folder.mkdir(exist_ok=True)
    for colour in colours:
        image = Image.new("RGB", size, colour)
        image.paste("black", (0, 0, 12, 9))
        image.save(folder / f"{colour}.png")
    return parse_images({"images": [f"{colour}.png" for colour in colours]}, folder)
