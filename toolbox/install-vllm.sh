#!/usr/bin/env bash
# Install ROCm, torch and vLLM into the Python on PATH: from the wheel that WHEEL names, or with WHEEL=none from source.
# toolbox/Dockerfile runs this, and its arguments are the variables that are read here.
set -euo pipefail

install_wheel() {
  # The variant is part of the version, so PyPI's build for CUDA cannot arrive in its place.
  [ -n "$wheel_version" ] && pip install uv==0.14.1 &&
    uv pip install --no-cache --python "$(command -v python)" "vllm==$wheel_version+$WHEEL" \
      --extra-index-url "$WHEEL_INDEX/$wheel_version/$WHEEL"
}

install_torch() {
  pip install --index-url "$ROCM_INDEX" --extra-index-url https://pypi.org/simple \
    "torch==$TORCH+rocm$ROCM" "amd-torch-device-$GFX==$TORCH+rocm$ROCM" \
    "torchvision==$TORCHVISION+rocm$ROCM" "torchaudio==$TORCH+rocm$ROCM" \
    "rocm-sdk-devel==$ROCM" "rocm-sdk-device-$GFX==$ROCM"
  pip install "$(rocm-sdk path --root)/share/amd_smi"
}

# Without its dependencies, which would bring a torch for CUDA; haloforge's pins have the others.
compile_vllm() {
  pip install "cmake>=3.26.1,<4" jinja2==3.1.6 ninja==1.13.2 numpy==2.3.5 "packaging>=24.2" setuptools==78.1.1 \
    "setuptools-rust>=1.9" "setuptools-scm>=8" "wheel>=0.45"
  source=$(mktemp -d)
  git clone --quiet --depth 1 --branch "v$compiled_version" "$VLLM_SOURCE" "$source"
  sdk=$(rocm-sdk path --root)
  ROCM_PATH="$sdk" HIP_PATH="$sdk" PATH="$sdk/bin:$sdk/lib/llvm/bin:$PATH" \
    CC="$sdk/lib/llvm/bin/amdclang" CXX="$sdk/lib/llvm/bin/amdclang++" \
    HIP_DEVICE_LIB_PATH="$sdk/lib/llvm/amdgcn/bitcode" CMAKE_PREFIX_PATH="$sdk/lib/cmake:$sdk" \
    LD_LIBRARY_PATH="$sdk/lib:$sdk/lib/llvm/lib" \
    VLLM_TARGET_DEVICE=rocm PYTORCH_ROCM_ARCH="$GFX" MAX_JOBS="$JOBS" \
    pip install --no-build-isolation --no-deps "$source"
  rm -rf "$source"
}

# vLLM and Ray see an AMD GPU only through amdsmi, which loads its library by a name that the SDK lacks.
link_amdsmi() {
  lib=$(python -c 'import sysconfig; print(sysconfig.get_path("platlib"))')/_rocm_sdk_core/lib
  for versioned in "$lib"/libamd_smi.so.*; do
    [ -e "$lib/libamd_smi.so" ] || ln -s "${versioned##*/}" "$lib/libamd_smi.so"
  done
}

wheel_version=${VLLM:-$WHEEL_VLLM}
compiled_version=${VLLM:-$COMPILED_VLLM}
if [ -z "$WHEEL" ]; then
  exit 0
elif [ "$WHEEL" = none ]; then
  echo "install-vllm: compiling vLLM $compiled_version for $GFX, which takes hours"
  install_torch
  compile_vllm
elif ! install_wheel; then
  echo "install-vllm: there is no wheel $WHEEL of vLLM ${wheel_version:-(name its release by VLLM)}." \
    "Leave WHEEL out for vLLM's own image, or compile for hours with WHEEL=none" >&2
  exit 2
fi
link_amdsmi
