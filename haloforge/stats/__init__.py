"""How good is a model, and is it better than another? Runs, benchmarks, `improve`, exports and the page all ask here.

outcomes.py     a model's score on each task, with the task's group
interval.py     how good: the mean score, with its 95% interval
paired_gain.py  is it better: the paired test and the interval of a gain, on arrays of scores
comparison.py   both together, for two models' outcomes

benchmarks/bench_statistics.py checks the interval and the test by simulation.
"""
