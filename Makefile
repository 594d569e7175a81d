# Each target sets up what it needs (a .venv with pinned packages, compilers) and says what it installs.
PYTHON ?=
RUN := .venv/bin/python
WORKERS := -n 2 --dist loadgroup --no-loadscope-reorder
PYTEST := $(RUN) -m pytest $(WORKERS)
QUICK_TESTS := test_layers.py core config/test_config.py judge/answers judge/test_compare.py judge/tasks/test_prompts.py \
	engine/test_seeds.py engine/test_sync_check.py run/loop run/test_metrics.py evaluation generators stats/test_interval.py \
	stats/test_paired_gain.py benchmark/test_comparing.py
DEMO_REAL = $(RUN) -m haloforge.raft --config demo_real.yaml $(if $(MODEL),--model $(MODEL)) $(if $(SEED),--set seed=$(SEED))
.PHONY: help demo demo-control demo-python demo-forging demo-real demo-sql demo-project demo-vision demo-vision-control test-quick test test-judge test-data test-all test-long test-newer-python lint docs reference bench bench-gpu bench-verify bench-forging conformance agreement hostile chaos setup

demo: setup            ## build a tiny base model, then improve it by RAFT with gcc and tests
	$(RUN) -m haloforge.raft --ui

demo-control: setup    ## the control of runs/demo: train on as many samples, unverified
	$(RUN) -m haloforge.raft --config demo.yaml --output runs/demo-control \
		--set raft.selection=uniform --set raft.control_of=runs/demo

demo-python: setup     ## the demo with Python functions and asserts
	$(RUN) -m haloforge.raft --config demo_python.yaml

demo-vision: setup     ## the demo with images: a tiny vision-language model adds digits
	$(RUN) -m haloforge.raft --config demo_vision.yaml

demo-vision-control: setup  ## the control of runs/demo-vision
	$(RUN) -m haloforge.raft --config demo_vision.yaml --output runs/demo-vision-control \
		--set raft.selection=uniform --set raft.control_of=runs/demo-vision

demo-forging: setup    ## reward hacking against a weak checker and against ours: two runs and their curves
	$(RUN) -m haloforge.raft --config demo_forging.yaml
	$(RUN) -m haloforge.raft --config demo_forging.yaml --output runs/forging-asserts --set verifier.type=asserts
	$(RUN) -m examples.forging_curves runs/forging-exit-status runs/forging-asserts docs/images/forging.svg

demo-real: setup       ## a public model learns small programs, and its control; takes MODEL= and SEED=
	$(DEMO_REAL)
	$(DEMO_REAL) --output runs/demo-real-control --set raft.selection=uniform --set raft.control_of=runs/demo-real

demo-sql: setup        ## a public code model learns to query a database (GeoQuery, which it fetches); takes MODEL=, SEED= and CYCLES=
	for split in train dev test examples; do \
		[ -s runs/geoquery/$$split.jsonl ] || $(RUN) -m haloforge data prepare --dataset geoquery --split $$split --format prompts --output runs/geoquery/$$split.jsonl \
			$(if $(HALOFORGE_TEST_DATA),--input "$(HALOFORGE_TEST_DATA)/geoquery") || exit; \
	done
	$(RUN) -m haloforge.raft --config demo_sql.yaml $(if $(MODEL),--model $(MODEL)) $(if $(SEED),--set seed=$(SEED)) \
		$(if $(CYCLES),--cycles $(CYCLES))

demo-project: setup    ## experimental: `haloforge improve` with granite on jinja2, which it fetches; takes MODEL=FOLDER and HOURS=N
	$(RUN) -m benchmarks.real_projects jinja2==3.1.6 runs/projects
	$(RUN) -m haloforge improve runs/projects/jinja2 --hours $(or $(HOURS),1.7) --output runs/demo-project \
		--model $(or $(MODEL),ibm-granite/granite-4.0-350m)

test-quick: setup      ## a first answer within two minutes: ruff, and tests of settings, extraction and the loop
	.venv/bin/ruff check .
	.venv/bin/ruff format --check .
	$(PYTEST) -m "not long" -x $(addprefix tests/,$(QUICK_TESTS)) $(PYTEST_ARGS)

test: setup            ## the tests that a change must pass; skips languages without a compiler
	-@toolbox/install-tools.sh --languages
	$(PYTEST) -m "not long" $(PYTEST_ARGS)

test-judge:            ## the tests of haloforge/judge, in a small environment without torch, vLLM and Ray
	-@toolbox/install-tools.sh --languages
	@PYTHON="$(PYTHON)" toolbox/test-judge.sh $(WORKERS) $(PYTEST_ARGS)

test-data:             ## download the public datasets for HALOFORGE_TEST_DATA into build/test-data; takes INTO=FOLDER
	$(or $(PYTHON),$(wildcard $(RUN)),python3) -m tests.public_data "$(or $(INTO),build/test-data)"

test-newer-python:     ## the tests of sandbox and verifiers under Python 3.15; needs micromamba
	@toolbox/newer-python.sh $(PYTEST_ARGS)

test-all: setup        ## what `make test` leaves out; resumes, and takes PART=NAME and AGAIN=1
	-@toolbox/install-tools.sh --languages
	$(RUN) -m tests.parts $(if $(AGAIN),--again) $(PART) -- $(WORKERS) $(PYTEST_ARGS)

test-long: test-all    ## another name for test-all

lint: setup            ## ruff over the whole tree, mypy over the source
	.venv/bin/ruff check .
	.venv/bin/ruff format --check .
	.venv/bin/mypy

docs: setup            ## build the docs as a site with search, in site/
	$(RUN) -m mkdocs build --strict

reference: setup       ## regenerate docs/reference/ after a change to a flag, setting or public name
	$(RUN) -m toolbox.reference

bench: setup           ## the speed benchmarks; AGAINST=FOLDER compares the start with another checkout
	$(RUN) -m benchmarks

bench-gpu: setup       ## measure haloforge on this GPU in 20 minutes, and write runs/bench-gpu/report.md; takes PART=NAME
	$(RUN) -m benchmarks.bench_gpu runs/bench-gpu $(PART)

conformance: setup     ## check that the programs in HALOFORGE_TEST_DATA get their known verdicts
	toolbox/install-tools.sh --languages
	$(RUN) -m tests.conformance

agreement: setup       ## compare verdicts with the datasets' own graders in HALOFORGE_GRADERS
	$(RUN) -m tests.agreement

hostile: setup         ## every attack of tests/hostile, at each sandbox level, as root and as a user
	$(PYTEST) tests/judge/sandbox/test_hostile.py tests/judge/sandbox/test_calls.py tests/judge/kinds/project/test_hacks.py \
		tests/judge/languages/gnu/test_framework_forgeries.py tests/judge/tools/test_built_in.py

chaos: setup           ## check that runs which lose processes, hosts or their disk end unharmed
	$(RUN) -m pytest -s tests/end_to_end/test_chaos*.py

bench-verify: setup    ## CPU time of verdicts in C, C++, Python, JavaScript and Java
	$(RUN) -m benchmarks.bench_verify
	$(RUN) -m benchmarks.bench_python
	$(RUN) -m benchmarks.bench_runtimes

bench-forging: setup   ## reward hacks: how many other checkers accept, and how many ours
	$(RUN) -m benchmarks.bench_forging

help:                  ## list these targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / {printf "%-20s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

setup:                 ## install compilers and .venv; takes PROFILE=cpu, cuda or rocm
	@[ "$$(uname -sm)" = "Linux x86_64" ] || $(or $(PYTHON),python3) haloforge/hardware/platforms.py
	@toolbox/install-tools.sh
	@PYTHON="$(PYTHON)" toolbox/setup-venv.sh
