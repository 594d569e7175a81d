from haloforge.judge.verifiers import *
