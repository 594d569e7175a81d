from haloforge.api.predecessor.raft_trainer import *
