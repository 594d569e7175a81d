/* libcuda.so.1. A module is a host library that stand_in/triton_backend.py made; any other's kernels do nothing. */
#define _GNU_SOURCE
#include <cuda.h>
#include <dlfcn.h>
#include <elf.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#include "card.h"

/* The body of a function that only answers through a pointer. */
#define ANSWER(target, value) { *(target) = (value); return CUDA_SUCCESS; }
#define CONTEXT ((CUcontext)0xC0)
#define MAX_GRID_YZ 65535

/* ── The device, with the published limits of an RTX 4090 ── */

int standin_attribute(int attribute) {
  switch (attribute) {
    case CU_DEVICE_ATTRIBUTE_COMPUTE_CAPABILITY_MAJOR: return 8;
    case CU_DEVICE_ATTRIBUTE_COMPUTE_CAPABILITY_MINOR: return 9;
    case CU_DEVICE_ATTRIBUTE_MULTIPROCESSOR_COUNT: return 128;
    case CU_DEVICE_ATTRIBUTE_WARP_SIZE: return 32;
    case CU_DEVICE_ATTRIBUTE_MAX_THREADS_PER_BLOCK: return 1024;
    case CU_DEVICE_ATTRIBUTE_MAX_THREADS_PER_MULTIPROCESSOR: return 1536;
    case CU_DEVICE_ATTRIBUTE_MAX_BLOCKS_PER_MULTIPROCESSOR: return 24;
    case CU_DEVICE_ATTRIBUTE_MAX_BLOCK_DIM_X: return 1024;
    case CU_DEVICE_ATTRIBUTE_MAX_BLOCK_DIM_Y: return 1024;
    case CU_DEVICE_ATTRIBUTE_MAX_BLOCK_DIM_Z: return 64;
    case CU_DEVICE_ATTRIBUTE_MAX_GRID_DIM_X: return INT32_MAX;
    case CU_DEVICE_ATTRIBUTE_MAX_GRID_DIM_Y: return MAX_GRID_YZ;
    case CU_DEVICE_ATTRIBUTE_MAX_GRID_DIM_Z: return MAX_GRID_YZ;
    case CU_DEVICE_ATTRIBUTE_MAX_SHARED_MEMORY_PER_BLOCK: return 49152;
    case CU_DEVICE_ATTRIBUTE_MAX_SHARED_MEMORY_PER_BLOCK_OPTIN: return 101376;
    case CU_DEVICE_ATTRIBUTE_MAX_SHARED_MEMORY_PER_MULTIPROCESSOR: return 102400;
    case CU_DEVICE_ATTRIBUTE_L2_CACHE_SIZE: return 72 * MIB;
    case CU_DEVICE_ATTRIBUTE_MAX_REGISTERS_PER_BLOCK: return 65536;
    case CU_DEVICE_ATTRIBUTE_MAX_REGISTERS_PER_MULTIPROCESSOR: return 65536;
    case CU_DEVICE_ATTRIBUTE_CLOCK_RATE: return 2520000;
    case CU_DEVICE_ATTRIBUTE_MEMORY_CLOCK_RATE: return 10501000;
    case CU_DEVICE_ATTRIBUTE_GLOBAL_MEMORY_BUS_WIDTH: return 384;
    case CU_DEVICE_ATTRIBUTE_PCI_BUS_ID: return 1;
    case CU_DEVICE_ATTRIBUTE_UNIFIED_ADDRESSING: return 1;
    case CU_DEVICE_ATTRIBUTE_CAN_MAP_HOST_MEMORY: return 1;
    case CU_DEVICE_ATTRIBUTE_VIRTUAL_MEMORY_MANAGEMENT_SUPPORTED: return 1;
    default: return 0;
  }
}

CUresult cuInit(unsigned flags) { return standin_count_visible() ? CUDA_SUCCESS : CUDA_ERROR_NO_DEVICE; }
CUresult cuDriverGetVersion(int *version) ANSWER(version, CUDA_DRIVER_API)
CUresult cuDeviceGetCount(int *count) ANSWER(count, standin_count_visible())
CUresult cuDeviceGet(CUdevice *device, int index) ANSWER(device, index)
CUresult cuDeviceGetAttribute(int *value, CUdevice_attribute name, CUdevice device)
  ANSWER(value, standin_attribute(name))

CUresult cuDevicePrimaryCtxRetain(CUcontext *context, CUdevice device) {
  *context = CONTEXT;
  return standin_open_context();
}
CUresult cuDevicePrimaryCtxGetState(CUdevice device, unsigned *flags, int *active)
  ANSWER(active, device == 0 && standin_has_context())
CUresult cuCtxGetCurrent(CUcontext *context) ANSWER(context, standin_has_context() ? CONTEXT : NULL)
CUresult cuCtxGetDevice(CUdevice *device) ANSWER(device, 0)

CUresult cuGetErrorString(CUresult error, const char **text)
  ANSWER(text, error == CUDA_ERROR_OUT_OF_MEMORY ? "out of memory" : "error of the stand-in")
CUresult cuGetErrorName(CUresult error, const char **text) { return cuGetErrorString(error, text); }
CUresult cuGetExportTable(const void **table, const CUuuid *id) { return CUDA_ERROR_NOT_SUPPORTED; }

CUresult cuGetProcAddress(const char *name, void **function, int version, cuuint64_t flags,
                          CUdriverProcAddressQueryResult *status) {
  void *self = dlopen("libcuda.so.1", RTLD_NOW);
  *function = dlsym(self, name);

  /* cuda.h renames many functions, such as cuMemAlloc to cuMemAlloc_v2. */
  for (int revision = 2; revision < 5 && !*function; revision++) {
    char renamed[200];
    snprintf(renamed, sizeof renamed, "%s_v%d", name, revision);
    *function = dlsym(self, renamed);
  }
  if (status) *status = *function ? CU_GET_PROC_ADDRESS_SUCCESS : CU_GET_PROC_ADDRESS_SYMBOL_NOT_FOUND;
  return CUDA_SUCCESS;
}

/* Triton asks this of each pointer, so a kernel that is given a tensor in ordinary RAM fails as on a real card. */
CUresult cuPointerGetAttribute(void *value, CUpointer_attribute name, CUdeviceptr pointer) {
  if (name != CU_POINTER_ATTRIBUTE_DEVICE_POINTER) return CUDA_ERROR_INVALID_VALUE;
  if (standin_place((void *)pointer) == FOREIGN) return CUDA_ERROR_INVALID_VALUE;
  ANSWER((CUdeviceptr *)value, pointer)
}

/* ── Virtual memory, as vLLM's sleep uses it. The handle of an allocation is its size. ── */

CUresult cuMemGetAllocationGranularity(size_t *size, const CUmemAllocationProp *kind,
                                       CUmemAllocationGranularity_flags flags)
  ANSWER(size, 2 * MIB)
CUresult cuMemAddressReserve(CUdeviceptr *start, size_t size, size_t alignment, CUdeviceptr wish,
                             unsigned long long flags)
  ANSWER(start, (CUdeviceptr)standin_reserve(DEVICE, size))

CUresult cuMemCreate(CUmemGenericAllocationHandle *handle, size_t size, const CUmemAllocationProp *kind,
                     unsigned long long flags) {
  if (!standin_book(size)) return CUDA_ERROR_OUT_OF_MEMORY;
  ANSWER(handle, size)
}

CUresult cuMemRelease(CUmemGenericAllocationHandle handle) {
  standin_book(-handle);
  return CUDA_SUCCESS;
}

CUresult cuMemMap(CUdeviceptr start, size_t size, size_t offset, CUmemGenericAllocationHandle handle,
                  unsigned long long flags) {
  standin_map((void *)start, size, 1);
  return CUDA_SUCCESS;
}

CUresult cuMemUnmap(CUdeviceptr start, size_t size) {
  standin_map((void *)start, size, 0);
  return CUDA_SUCCESS;
}

/* ── Modules and their kernels ── */

typedef struct {
  void (*run)(const uint64_t *arguments, const unsigned *grid); /* NULL for a precompiled kernel */
  const int *argument_sizes;                                    /* ends with 0 */
  char name[200];
} Kernel;

typedef struct {
  Kernel *kernel;
  unsigned grid[3];
  uint64_t arguments[];
} Launch;

CUresult cuModuleLoad(CUmodule *module, const char *path) ANSWER(module, dlopen(path, RTLD_NOW))

CUresult cuModuleLoadData(CUmodule *module, const void *image) {
  const Elf64_Ehdr *header = image;
  int is_for_host = !memcmp(image, ELFMAG, SELFMAG) && header->e_machine == EM_X86_64;
  if (!is_for_host) ANSWER(module, NULL)

  /* The loader takes only files. */
  char path[4096];
  snprintf(path, sizeof path, "%s/module-XXXXXX", getenv("STANDIN_STATE"));
  int file = mkstemp(path);
  size_t image_bytes = header->e_shoff + header->e_shnum * header->e_shentsize;
  if (write(file, image, image_bytes) < 0) abort();
  close(file);

  cuModuleLoad(module, path);
  unlink(path);
  return *module ? CUDA_SUCCESS : CUDA_ERROR_INVALID_IMAGE;
}

CUresult cuModuleGetFunction(CUfunction *function, CUmodule module, const char *name) {
  Kernel *kernel = calloc(1, sizeof(Kernel));
  snprintf(kernel->name, sizeof kernel->name, "%s", name);
  if (module) {
    kernel->run = dlsym(module, "run");
    kernel->argument_sizes = dlsym(module, "sizes");
  }
  ANSWER(function, (CUfunction)kernel)
}

CUresult cuFuncGetAttribute(int *value, CUfunction_attribute name, CUfunction function) {
  switch (name) {
    case CU_FUNC_ATTRIBUTE_MAX_THREADS_PER_BLOCK: ANSWER(value, 1024)
    case CU_FUNC_ATTRIBUTE_NUM_REGS: ANSWER(value, 32)
    default: ANSWER(value, 0)
  }
}

static void run_launch(void *data) {
  static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* a kernel keeps its blocks in static arrays */
  Launch *launch = data;
  pthread_mutex_lock(&lock);
  launch->kernel->run(launch->arguments, launch->grid);
  pthread_mutex_unlock(&lock);
}

/* Inductor's kernels and those for LoRA work on a model's activations, which a hollow model lacks. */
static int is_inside_model(const Kernel *kernel) {
  return !strncmp(kernel->name, "triton_", 7) || !strncmp(kernel->name, "_lora_", 6);
}

CUresult cuLaunchKernel(CUfunction function, unsigned x, unsigned y, unsigned z, unsigned threads_x, unsigned threads_y,
                        unsigned threads_z, unsigned shared_bytes, CUstream stream, void **arguments, void **extra) {
  Kernel *kernel = (Kernel *)function;
  if (y > MAX_GRID_YZ || z > MAX_GRID_YZ) return CUDA_ERROR_INVALID_VALUE;
  if (!kernel->run) {
    standin_launch(kernel->name);
    return CUDA_SUCCESS;
  }
  if (is_inside_model(kernel) && standin_is_hollow(SIZE_MAX)) return CUDA_SUCCESS;

  /* The arguments are copied, because a graph runs the kernel later. */
  int count = 0;
  while (kernel->argument_sizes[count]) count++;
  Launch *launch = calloc(1, sizeof(Launch) + count * sizeof(uint64_t));
  *launch = (Launch){kernel, {x, y, z}};
  for (int i = 0; i < count; i++) memcpy(launch->arguments + i, arguments[i], kernel->argument_sizes[i]);

  standin_enqueue(stream, run_launch, free, launch);
  return CUDA_SUCCESS;
}

CUresult cuLaunchKernelEx(const CUlaunchConfig *config, CUfunction function, void **arguments, void **extra) {
  return cuLaunchKernel(function, config->gridDimX, config->gridDimY, config->gridDimZ, 1, 1, 1, 0, config->hStream,
                        arguments, extra);
}
