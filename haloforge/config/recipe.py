"""The recipe: the training settings that a new RAFT run gets where its user sets none, on CPUs and GPUs alike.

docs/concepts/raft.md#the-recipe says on which models it was measured. A stored run keeps the values that it began with.
"""

from __future__ import annotations

CYCLES = 5
"""The number of cycles of a run that has no deadline to train until."""
SAMPLES_PER_PROMPT = 4
"""Further samples mostly repeat the right answers of the first ones, so their time is better spent on other prompts."""
SAMPLES_PER_UPDATE = 128
"""Where few samples pass, a smaller update would train on the answers to only two or three prompts."""
SAMPLES_PER_STEP = 4
"""An update keeps only a few dozen samples, so larger batches would leave a cycle with too few optimizer steps."""
LEARNING_RATES = {"lora": 2e-4, "qlora": 2e-4, "dora": 2e-4, "sparse": 2e-5, "full": 2e-5}
"""They hold for SFT epochs too. Three times the rate learnt a library no sooner (docs/results/learning.md)."""
REFINING_SHARE = 0.25
"""The refining rate as a share of the learning rate. At the full rate, RAFT loses part of what references taught, and
wrong answers break the model."""
FIRST_SAMPLES = 640
"""RAFT's first samples teach the easy part quickly. After this many, it uses the refining rate and temperature."""
REFINING_TEMPERATURE = 1.0
"""By then most prompts are always or never solved, and only more varied samples still find something new."""
WARMUP_STEPS = 16
"""Adam's first steps move every weight by the full rate, whatever the gradient. Four of them can break a model."""
MIN_PROMPTS = 4
AVERAGE_STEPS = 50
MAX_ROLLBACKS = 3
MIN_REFERENCE_STEPS = 2 * WARMUP_STEPS
"""With few rows, SFT uses smaller batches, so that it changes the model. In a RAFT run it then adds epochs, so that its
cycle outlasts the warm-up."""
DROPOUT = 0.0
"""Each sample is trained on once, and dropout costs a sixth of a step on a CPU."""
TEMPERATURE = 0.7
KEPT_SHARE = 1.0
"""All right answers have the same reward, so a smaller share would drop some of them at random."""
KEYS = (
    "training.batch_size",
    "training.gradient_accumulation_steps",
    "training.learning_rate",
    "lora.dropout",
    "generation.temperature",
    "raft.samples_per_prompt",
    "raft.keep_top_percent",
    "raft.adaptive",
    "evaluation.holdout",
    "generation.stop_repetition",
    "raft.references",
    "raft.teacher_answers",
    "raft.min_prompts",
    "training.warmup_steps",
    "training.keep_optimizer",
    "training.average_steps",
    "training.refining_rate",
    "raft.refine",
    "raft.lr_decay",
    "replay.own_answers",
    "replay.share",
    "evaluation.forgetting",
)
"""The settings that a control run inherits from the real run."""
