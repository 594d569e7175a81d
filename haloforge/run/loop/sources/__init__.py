"""Where an update's samples come from. The loop sees only `SampleSource` (base.py), and never asks which it has.

    model.py        the model's own answers
    references.py   the tasks' reference solutions, in SFT epochs
    control.py      the model's answers, kept at random, along the plan of a real run

curriculum.py chooses the source of each cycle.
"""
