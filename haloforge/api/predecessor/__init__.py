"""halo-forge's trainer classes, as wrappers around `train_raft` and `train_sft`.

`halo_forge.rlvr` and `halo_forge.sft` re-export them.
"""

from haloforge.api.predecessor.raft_trainer import RAFTConfig, RAFTTrainer
from haloforge.api.predecessor.sft_trainer import SFTConfig, SFTTrainer

__all__ = ["RAFTConfig", "RAFTTrainer", "SFTConfig", "SFTTrainer"]
