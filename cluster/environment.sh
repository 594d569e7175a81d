# shellcheck shell=bash
# Sourced by the scripts beside it: Python and Ray, the token, and the Ray that they started on this node.
set -euo pipefail

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
# Machines may share a home, and Slurm jobs a machine.
state=${HALOFORGE_HOME:-$HOME/.haloforge}/cluster/$(uname -n)${SLURM_JOB_ID:+-$SLURM_JOB_ID}
record=$state/ray.pid # "pid start-time" of the process that holds this node's Ray
address_file=${RAY_TMPDIR:-${TMPDIR:-/tmp}}/ray/ray_current_cluster # where `ray.init()` looks for a running Ray
token_file=${RAY_AUTH_TOKEN_PATH:-$HOME/.ray/auth_token}

say() { echo "${0##*/}: $*"; }
die() {
  echo "${0##*/}: error: $*" >&2
  exit 2
}

# find_python: $python, from PYTHON, the checkout's .venv, an active environment, or the PATH if that one has Ray and
# haloforge. Its folder leads the PATH, because Ray starts jobs as `python`.
find_python() {
  local candidate
  for candidate in "${PYTHON:-}" "$root/.venv/bin/python" "${VIRTUAL_ENV:+$VIRTUAL_ENV/bin/python}" python3; do
    if python=$(type -P "$candidate"); then
      [ "$candidate" != python3 ] || python3 -P -c 'import haloforge, ray' 2>/dev/null || continue
      PATH=$(dirname "$python"):$PATH
      export PATH
      return 0
    fi
  done
  return 1
}

need_ray() {
  find_python || die "no Python environment: run \`make setup\` in $root, or name one: PYTHON=/path/to/venv/bin/python $0"
  "$python" -c 'import ray' 2>/dev/null || die "$python has no Ray: run \`make setup\` in $root, or \`pip install '.[cluster]'\` with it"
}

# Ray asks for its token as soon as one exists, so it is asked for from the start.
have_token() { [ -n "${RAY_AUTH_TOKEN:-}" ] || [ -s "$token_file" ]; }
use_token() {
  export RAY_AUTH_MODE=token
  chmod 600 "$token_file" 2>/dev/null || true
}

# start_of PID: when the process started, in clock ticks; with the pid it names a process for good.
start_of() { sed 's/.*) //' "/proc/$1/stat" 2>/dev/null | cut -d' ' -f20; }

# runs PID START: whether that very process lives.
runs() { [ -n "$2" ] && [ "$(start_of "$1")" = "$2" ] && ! grep -q '^State:.Z' "/proc/$1/status" 2>/dev/null; }

# descendants PID: "pid start-time" lines of all processes below it.
descendants() {
  local child
  # shellcheck disable=SC2013 # the file is one line of words
  for child in $(cat "/proc/$1/task/"*/children 2>/dev/null); do
    echo "$child $(start_of "$child")"
    descendants "$child"
  done
}

refuse_second_ray() {
  local pid started
  if [ -f "$record" ] && read -r pid started <"$record" && runs "$pid" "$started"; then
    die "a Ray that these scripts started runs on this node already (pid $pid); ${0%/*}/stop.sh ends it"
  fi
}

# start_ray ARGUMENTS of `ray start`: in the background, recorded, and returns once it runs.
start_ray() {
  local pid cpus limit waited=0
  mkdir -p "$state"
  refuse_second_ray
  # As for a command's own Ray (actors/cluster.py): workers keep their priority, a busy machine gets time to start,
  # and the dashboard polls less often.
  export RAY_worker_niceness=${RAY_worker_niceness:-0} RAY_agent_register_timeout_ms=${RAY_agent_register_timeout_ms:-180000}
  for limit in RAY_gcs_server_port_wait_time_s RAY_raylet_start_wait_time_s RAY_DASHBOARD_STARTUP_TIMEOUT_S \
    RAY_DASHBOARD_SUBPROCESS_MODULE_WAIT_READY_TIMEOUT RAY_worker_register_timeout_seconds; do
    export "$limit=${!limit:-180}"
  done
  export METRICS_RECORD_INTERVAL_S=${METRICS_RECORD_INTERVAL_S:-60} REPORTER_UPDATE_INTERVAL_MS=${REPORTER_UPDATE_INTERVAL_MS:-15000}
  cpus=$(cd "$root" && "$python" -c 'from haloforge.core.cpus import count_cpus; print(count_cpus())')
  setsid "$python" -P "$root/actors/ray_internals.py" start --block --disable-usage-stats --num-cpus="$cpus" "$@" \
    >"$state/ray.log" 2>&1 </dev/null &
  pid=$!
  echo "$pid $(start_of "$pid")" >"$record"
  until grep -q 'Ray runtime started' "$state/ray.log"; do
    if ! kill -0 "$pid" 2>/dev/null || [ "$waited" -ge 600 ]; then
      kill "$pid" 2>/dev/null || true
      rm -f "$record"
      tail -n 12 "$state/ray.log" >&2
      die "Ray did not start; its words are above, all of them in $state/ray.log"
    fi
    sleep 0.5
    waited=$((waited + 1))
  done
  cp "$address_file" "$state/address" 2>/dev/null || true
}

# What every node of ours gives: ports that a firewall can name, and a fixed object store, because on an APU the
# default share of memory would be taken from the model. Options that are typed come later and win.
# shellcheck disable=SC2034 # used by those that source this
node_options=(
  --object-store-memory=1073741824
  --node-manager-port=6380 --object-manager-port=6381
  --dashboard-agent-grpc-port=6382 --runtime-env-agent-port=6383 --metrics-export-port=6384
  --dashboard-agent-listen-port=6385
  --min-worker-port=10002 --max-worker-port=10999
)

# haloforge_version: of the installed package, or of the checkout; empty where there is none.
haloforge_version() { (cd "$root" && "$python" -c 'import haloforge; print(haloforge.__version__)' 2>/dev/null) || true; }

warn_of_unseen_gpu() {
  if [ -e /dev/kfd ] && ! "$python" -c 'import amdsmi' 2>/dev/null; then
    say "warning: there is an AMD GPU, but $python lacks amdsmi, so Ray counts 0 GPUs here; install amdsmi"
  fi
}
