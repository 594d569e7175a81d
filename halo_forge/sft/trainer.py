from haloforge.api.predecessor.sft_trainer import *
