"""Which training teaches the library portion, and keeps the model's general skill?

    python -m benchmarks.learning.forgetting prepare FOLDER
    python -m benchmarks.learning.forgetting run FOLDER --model MODEL_FOLDER --python ENV --minutes 6
    python -m benchmarks.learning.forgetting report FOLDER --python ENV
    python -m benchmarks.learning.forgetting lost FOLDER ARM

An arm is one way to train, or one baseline. ENV is a Python environment with portion 2.6.4.

arms.py       the arms, the most important first
tasks.py      writes the task files
folder.py     the files through which the processes talk
requests.py   what the sampler is asked, and in which order
run.py        starts and ends the processes: a sampler, several trainers and a judge
sampler.py    answers all requests with one vLLM engine
trainer.py    takes one arm after another
training.py   the steps and the optimizer of an arm
losses.py     cross-entropy and KL divergence
verdicts.py   judges the answers
report.py     the tables, and the tasks that an arm lost
"""
