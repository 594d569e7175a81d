#!/usr/bin/env bash
# Build the container for Strix Halo, localhost/halo-forge:latest, with podman or docker.
#   toolbox/build.sh [options of `podman build`, such as --build-arg VLLM=0.32.0]
# ENGINE names the program (podman, docker); IMAGE another name for the image. docs/guides/strix-halo.md has the arguments.
set -euo pipefail
cd "$(dirname "$0")/.."

case ${1:-} in
  -h | --help)
    sed -n '2,4s/^# \?//p' toolbox/build.sh
    exit 0
    ;;
esac
image=${IMAGE:-localhost/halo-forge:latest}
engine=${ENGINE:-$(command -v podman || command -v docker || true)}
[ -n "$engine" ] || {
  echo "build: needs podman or docker; neither is on the PATH" >&2
  exit 2
}

# The container gets what haloforge's package is made of, and nothing else that lies in the checkout.
context=$(mktemp -d)
trap 'rm -rf "$context"' EXIT
cp -a LICENSE README.md pyproject.toml haloforge halo_forge actors configs requirements toolbox "$context"
find "$context" -name __pycache__ -prune -exec rm -rf {} +
# vLLM's own image, unless a wheel is named, or what only a compilation uses.
chosen=()
[[ ! " $* " =~ [\ =](ROCM|ROCM_INDEX|TORCH|TORCHVISION|VLLM_SOURCE|COMPILED_VLLM)= ]] || chosen=(--build-arg WHEEL=none)
[[ ! " $* " =~ [\ =]WHEEL_(VLLM|INDEX)= ]] || chosen=(--build-arg WHEEL=rocm100)
[[ ! " ${chosen[*]} $* " =~ [\ =]WHEEL= ]] || chosen+=(--build-arg BASE=own)
"$engine" build --tag "$image" --file toolbox/Dockerfile "${chosen[@]}" "$@" "$context"

echo "build: made $image; docs/guides/strix-halo.md says how to start it. On Fedora:"
echo "  toolbox create --image $image haloforge && toolbox enter haloforge"
