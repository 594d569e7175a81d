"""Detects vision models, counts the tokens that their images take, and prepares image inputs for the trainer.

The engine does its own image processing, and gets one placeholder token for each image. Loading a task's images is in
haloforge/judge/images.py.
"""

from __future__ import annotations

import importlib.util
import inspect
from collections import OrderedDict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

from haloforge.core.errors import BadInput, MissingTool
from haloforge.core.records import ImageFile, Seen, Task
from haloforge.judge.api.tasks import open_image, read_image_size
from haloforge.model.metadata import read_config

MODELS_WITHOUT_TORCHVISION = {"idefics3", "smolvlm", "paligemma", "blip-2", "phi3_v", "molmo", "ovis", "keye"}
"""The model types that vLLM can serve without torchvision."""
MODELS_WITH_IMAGE_ROWS = {"idefics2", "idefics3", "smolvlm"}
"""The model types whose processor takes a list of images per prompt. The others take one flat list per batch."""
FEATURE_CACHE_BYTES = 2**30
"""The RAM for the trainer's cached image features: about 800 images of SmolVLM-256M, or 100 of Qwen2-VL-7B."""
_IMAGE_TOKEN_KEYS = ("image_token_id", "image_token_index", "video_token_id", "video_token_index")
"""Keys of config.json that name the placeholder tokens for images and videos."""


def count_max_images(tasks: Iterable[Task]) -> int:
    return max((len(task.images) for task in tasks), default=0)


def find_image_token_ids(model_dir: str | Path) -> list[int]:
    """Return the ids of the placeholder tokens for images and videos; none for a text-only model."""
    config = read_config(model_dir)
    return sorted({config[key] for key in _IMAGE_TOKEN_KEYS if isinstance(config.get(key), int)})


def require_vision_model(model_dir: str | Path) -> None:
    """Raise BadInput if the model takes no images, or MissingTool if it needs torchvision and that is missing."""
    config = read_config(model_dir)
    if not find_image_token_ids(model_dir) or not isinstance(config.get("vision_config"), dict):
        raise BadInput(
            f"the prompts have images, but {model_dir} takes none: choose a model that sees, such as "
            "HuggingFaceTB/SmolVLM-256M-Instruct or Qwen/Qwen2-VL-2B-Instruct"
        )
    if config.get("model_type") not in MODELS_WITHOUT_TORCHVISION and importlib.util.find_spec("torchvision") is None:
        raise MissingTool(
            f"{model_dir} is of the type {config.get('model_type')}, which needs torchvision in the build that fits "
            "this torch: pip install torchvision --index-url https://download.pytorch.org/whl/cpu (or /cu130, or as "
            "your GPU's torch was installed). SmolVLM does without"
        )


class ImageEncoder:
    """Turns the images of samples into inputs for a model's `forward`.

    The vision encoder is usually frozen, and slow: it takes 97% of a pass of SmolVLM-256M on a CPU. So each image is
    encoded once, as in vLLM. Its features are reused for all samples, epochs and sync checks while they fit the cache.
    """

    def __init__(self, model: Any, model_dir: str, max_pixels: int, trust_remote_code: bool = False) -> None:
        from transformers import AutoImageProcessor

        self._processor: Any = AutoImageProcessor.from_pretrained(model_dir, trust_remote_code=trust_remote_code)
        self._forward_parameters = set(inspect.signature(type(model).forward).parameters)
        self._takes_image_rows = model.config.model_type in MODELS_WITH_IMAGE_ROWS
        self._image_token_ids = find_image_token_ids(model_dir)
        self._max_pixels = max_pixels
        self._caches_features = "mm_encoder_outputs" in self._forward_parameters
        """Whether the model accepts precomputed image features in place of pixels."""
        self._feature_cache: OrderedDict[str, _ImageFeatures] = OrderedDict()
        """Cached features by image digest, with the most recently used last."""

    def tensors(self, model: Any, seen: Sequence[Seen | None], input_ids: Any) -> dict[str, Any]:
        """Return the image inputs as keyword arguments for the model's `forward`.

        Args:
            model: the transformers model, with the layers of its adapter.
            seen: the images of each row of `input_ids`.
        """
        import torch

        rows = [row.images if row else () for row in seen]
        if not any(rows):
            return {}
        inputs = self._encode_images(model, [image_file for row in rows for image_file in row])
        if inputs is None:
            inputs = {name: value.to(input_ids.device) for name, value in self._pixels(rows).items()}
        if "mm_token_type_ids" in self._forward_parameters:  # 1 where a token is a piece of an image
            image_token_ids = torch.tensor(self._image_token_ids, device=input_ids.device)
            inputs["mm_token_type_ids"] = torch.isin(input_ids, image_token_ids).int()
        return inputs

    def _pixels(self, rows: Sequence[Sequence[ImageFile]]) -> dict[str, Any]:
        images = [[open_image(image_file, self._max_pixels) for image_file in row] for row in rows]
        processor_images = images if self._takes_image_rows else [image for row in images for image in row]
        processed = self._processor(images=processor_images, return_tensors="pt")
        return {name: value for name, value in processed.items() if name in self._forward_parameters}

    def _encode_images(self, model: Any, image_files: Sequence[ImageFile]) -> dict[str, Any] | None:
        """Return the images' features as model inputs, or None if the encoder is trained or they do not suffice."""
        import torch
        from transformers.modeling_outputs import BaseModelOutputWithPooling

        if not self._caches_features or not _is_frozen(model):
            return None

        all_features = []
        for image_file in image_files:
            features = self._feature_cache.pop(image_file.digest, None) or self._encode_image(model, image_file)
            if features is None:
                self._caches_features = False
                return None
            all_features.append(features)
            self._feature_cache[image_file.digest] = features

        # Evict the least recently used features.
        while sum(features.size for features in self._feature_cache.values()) > FEATURE_CACHE_BYTES:
            self._feature_cache.popitem(last=False)

        pieces = [piece.to(model.device) for features in all_features for piece in features.pieces]
        first = all_features[0]
        output = BaseModelOutputWithPooling(pooler_output=torch.cat(pieces) if first.joined else tuple(pieces))

        extra_inputs = {}
        for name in first.extra_inputs:
            per_image = [features.extra_inputs[name] for features in all_features]
            extra_inputs[name] = torch.cat(per_image).to(model.device)
        return {"mm_encoder_outputs": {"image": output}, **extra_inputs}

    def _encode_image(self, model: Any, image_file: ImageFile) -> _ImageFeatures | None:
        import torch

        inputs = self._pixels([[image_file]])
        accepted = inspect.signature(model.get_image_features).parameters
        was_training = model.training
        model.eval()
        try:
            with torch.no_grad():
                encoder_inputs = {name: value.to(model.device) for name, value in inputs.items() if name in accepted}
                output = model.get_image_features(**encoder_inputs, return_dict=True)
        finally:
            model.train(was_training)

        if {*output} - {"last_hidden_state", "pooler_output", "hidden_states", "attentions"}:
            return None  # such as Qwen3-VL, whose later layers also take image features
        joined = isinstance(output.pooler_output, torch.Tensor)
        pieces = [output.pooler_output] if joined else output.pooler_output
        extra_inputs = {name: value for name, value in inputs.items() if not name.startswith("pixel_")}
        return _ImageFeatures(tuple(piece.cpu() for piece in pieces), joined, extra_inputs)


@dataclass(frozen=True)
class _ImageFeatures:
    """The vision encoder's output for one image, in main memory."""

    pieces: tuple[Any, ...]
    joined: bool
    """Whether the model takes the pieces of a batch concatenated into one tensor."""
    extra_inputs: dict[str, Any]
    """Other inputs of the image, such as its number of tokens in each direction."""

    @property
    def size(self) -> int:
        return sum(int(piece.nbytes) for piece in self.pieces)


def _is_frozen(model: Any) -> bool:
    """Return whether training changes only the language part of a vision model."""
    parts = (model.get_decoder(), model.get_output_embeddings())
    language = {id(weight) for part in parts for weight in part.parameters()}
    return all(id(weight) in language for weight in model.parameters() if weight.requires_grad)


class ImageTokenCounter:
    """Counts the tokens that images take in a prompt, from their sizes alone."""

    def __init__(self, model_dir: str, max_pixels: int, trust_remote_code: bool = False) -> None:
        from transformers import AutoProcessor
        from transformers.utils import logging

        logging.set_verbosity_error()  # silences warnings about settings that no model here uses
        try:
            self._processor: Any = AutoProcessor.from_pretrained(model_dir, trust_remote_code=trust_remote_code)
        except (OSError, ValueError, ImportError) as e:
            raise BadInput(f"the processor for images in {model_dir} does not load: {e}") from e
        self._max_pixels = max_pixels
        self._count = cache(self._count_uncached)

    def count_extra_tokens(self, images: Sequence[ImageFile]) -> int:
        """Return how many tokens these images add to a prompt that already has one placeholder for each."""
        return sum(self._count(*read_image_size(image_file, self._max_pixels)) - 1 for image_file in images)

    def _count_uncached(self, width: int, height: int) -> int:
        return int(self._processor._get_num_multimodal_tokens(image_sizes=[(height, width)])["num_image_tokens"][0])
