/* libcudart.so.13. Streams have no queue: all work is done when its call returns. */
#include <cuda.h>
#include <cuda_runtime_api.h>
#include <stdlib.h>

#include "card.h"

/* The body of a function that only answers through a pointer. */
#define ANSWER(target, value) { *(target) = (value); return cudaSuccess; }
#define ATTRIBUTE(name) standin_attribute(CU_DEVICE_ATTRIBUTE_##name)

static void *make_handle(void) {
  static uintptr_t last = 0x1000;
  return (void *)__atomic_add_fetch(&last, 16, __ATOMIC_SEQ_CST);
}

/* ── Errors. The driver's numbers are also the runtime's. ── */

static __thread cudaError_t last_error;

static cudaError_t report(cudaError_t error) {
  if (error) last_error = error;
  return error;
}

cudaError_t cudaPeekAtLastError(void) { return last_error; }

cudaError_t cudaGetLastError(void) {
  cudaError_t error = last_error;
  last_error = cudaSuccess;
  return error;
}

const char *cudaGetErrorString(cudaError_t error) {
  switch (error) {
    case cudaSuccess: return "no error";
    case cudaErrorMemoryAllocation: return "out of memory";
    case cudaErrorInitializationError: return "initialization error";
    case cudaErrorNoDevice: return "no CUDA-capable device is detected";
    case cudaErrorInvalidDevice: return "the stand-in lets a process use only the first card that it sees";
    case cudaErrorStreamCaptureUnsupported: return "operation not permitted when stream is capturing";
    default: return "invalid argument";
  }
}

const char *cudaGetErrorName(cudaError_t error) { return cudaGetErrorString(error); }

/* ── The device ── */

cudaError_t cudaDriverGetVersion(int *version) ANSWER(version, CUDA_DRIVER_API)
cudaError_t cudaRuntimeGetVersion(int *version) ANSWER(version, CUDA_DRIVER_API)
cudaError_t cudaGetDevice(int *device) ANSWER(device, 0)
cudaError_t cudaSetDevice(int device) { return report(device ? cudaErrorInvalidDevice : standin_open_context()); }
cudaError_t cudaDeviceGetAttribute(int *value, enum cudaDeviceAttr name, int device)
  ANSWER(value, standin_attribute(name))

cudaError_t cudaGetDeviceCount(int *count) {
  *count = standin_count_visible();
  return report(*count ? cudaSuccess : cudaErrorNoDevice);
}

cudaError_t cudaGetDeviceProperties(struct cudaDeviceProp *properties, int device) {
  *properties = (struct cudaDeviceProp){
      .name = CARD_NAME,
      .totalGlobalMem = standin_usable_bytes(),
      .major = ATTRIBUTE(COMPUTE_CAPABILITY_MAJOR),
      .minor = ATTRIBUTE(COMPUTE_CAPABILITY_MINOR),
      .multiProcessorCount = ATTRIBUTE(MULTIPROCESSOR_COUNT),
      .warpSize = ATTRIBUTE(WARP_SIZE),
      .maxThreadsPerBlock = ATTRIBUTE(MAX_THREADS_PER_BLOCK),
      .maxThreadsDim = {ATTRIBUTE(MAX_BLOCK_DIM_X), ATTRIBUTE(MAX_BLOCK_DIM_Y), ATTRIBUTE(MAX_BLOCK_DIM_Z)},
      .maxGridSize = {ATTRIBUTE(MAX_GRID_DIM_X), ATTRIBUTE(MAX_GRID_DIM_Y), ATTRIBUTE(MAX_GRID_DIM_Z)},
      .maxThreadsPerMultiProcessor = ATTRIBUTE(MAX_THREADS_PER_MULTIPROCESSOR),
      .maxBlocksPerMultiProcessor = ATTRIBUTE(MAX_BLOCKS_PER_MULTIPROCESSOR),
      .sharedMemPerBlock = ATTRIBUTE(MAX_SHARED_MEMORY_PER_BLOCK),
      .sharedMemPerBlockOptin = ATTRIBUTE(MAX_SHARED_MEMORY_PER_BLOCK_OPTIN),
      .sharedMemPerMultiprocessor = ATTRIBUTE(MAX_SHARED_MEMORY_PER_MULTIPROCESSOR),
      .regsPerBlock = ATTRIBUTE(MAX_REGISTERS_PER_BLOCK),
      .regsPerMultiprocessor = ATTRIBUTE(MAX_REGISTERS_PER_MULTIPROCESSOR),
      .l2CacheSize = ATTRIBUTE(L2_CACHE_SIZE),
      .memoryBusWidth = ATTRIBUTE(GLOBAL_MEMORY_BUS_WIDTH),
      .unifiedAddressing = ATTRIBUTE(UNIFIED_ADDRESSING),
      .canMapHostMemory = ATTRIBUTE(CAN_MAP_HOST_MEMORY),
      .pciBusID = ATTRIBUTE(PCI_BUS_ID),
  };
  return cudaSuccess;
}

cudaError_t cudaGetDriverEntryPointByVersion(const char *name, void **function, unsigned version,
                                             unsigned long long flags, enum cudaDriverEntryPointQueryResult *status) {
  return (cudaError_t)cuGetProcAddress(name, function, version, flags, (CUdriverProcAddressQueryResult *)status);
}

cudaError_t cudaGetDriverEntryPoint(const char *name, void **function, unsigned long long flags,
                                    enum cudaDriverEntryPointQueryResult *status) {
  return cudaGetDriverEntryPointByVersion(name, function, CUDA_DRIVER_API, flags, status);
}

/* ── Memory ── */

static cudaError_t allocate(void **pointer, Place place, size_t size) {
  cudaError_t error = standin_open_context();
  if (error) return report(error);

  *pointer = standin_allocate(place, size);
  return report(*pointer ? cudaSuccess : cudaErrorMemoryAllocation);
}

cudaError_t cudaMalloc(void **pointer, size_t size) { return allocate(pointer, DEVICE, size); }
cudaError_t cudaMallocHost(void **pointer, size_t size) { return allocate(pointer, PINNED, size); }
cudaError_t cudaHostAlloc(void **pointer, size_t size, unsigned flags) { return allocate(pointer, PINNED, size); }
cudaError_t cudaHostGetDevicePointer(void **pointer, void *host, unsigned flags) ANSWER(pointer, host)

cudaError_t cudaFree(void *pointer) {
  standin_free(pointer);
  return report(standin_open_context()); /* cudaFree(NULL) is the usual way to open a context */
}

cudaError_t cudaFreeHost(void *pointer) { return cudaFree(pointer); }

cudaError_t cudaMemGetInfo(size_t *free, size_t *total) {
  cudaError_t error = report(standin_open_context());
  *total = standin_usable_bytes();
  *free = *total - standin_used_bytes(standin_own_card());
  return error;
}

cudaError_t cudaPointerGetAttributes(struct cudaPointerAttributes *attributes, const void *pointer) {
  enum cudaMemoryType types[] = {
      [FOREIGN] = cudaMemoryTypeUnregistered, [DEVICE] = cudaMemoryTypeDevice, [PINNED] = cudaMemoryTypeHost};
  *attributes = (struct cudaPointerAttributes){
      .type = types[standin_place(pointer)], .devicePointer = (void *)pointer, .hostPointer = (void *)pointer};
  return cudaSuccess;
}

/* ── Copying and filling ── */

typedef struct {
  void *target;
  const void *source; /* NULL: fill with `value` */
  size_t size;
  int value;
} Transfer;

static void run_transfer(void *data) {
  Transfer *transfer = data;
  if (transfer->source)
    standin_copy(transfer->target, transfer->source, transfer->size);
  else
    standin_fill(transfer->target, transfer->value, transfer->size);
}

static cudaError_t enqueue_transfer(cudaStream_t stream, Transfer transfer) {
  if (!transfer.size) return cudaSuccess;
  Transfer *kept = malloc(sizeof transfer);
  *kept = transfer;
  standin_enqueue(stream, run_transfer, free, kept);
  return cudaSuccess;
}

cudaError_t cudaMemcpyAsync(void *target, const void *source, size_t size, enum cudaMemcpyKind kind,
                            cudaStream_t stream) {
  return enqueue_transfer(stream, (Transfer){target, source, size});
}

cudaError_t cudaMemcpy(void *target, const void *source, size_t size, enum cudaMemcpyKind kind) {
  return cudaMemcpyAsync(target, source, size, kind, NULL);
}

cudaError_t cudaMemcpy2DAsync(void *target, size_t target_pitch, const void *source, size_t source_pitch, size_t width,
                              size_t height, enum cudaMemcpyKind kind, cudaStream_t stream) {
  for (size_t row = 0; row < height; row++)
    cudaMemcpyAsync((char *)target + row * target_pitch, (char *)source + row * source_pitch, width, kind, stream);
  return cudaSuccess;
}

cudaError_t cudaMemsetAsync(void *target, int value, size_t size, cudaStream_t stream) {
  return enqueue_transfer(stream, (Transfer){.target = target, .size = size, .value = value});
}

cudaError_t cudaMemset(void *target, int value, size_t size) { return cudaMemsetAsync(target, value, size, NULL); }

/* ── Streams and events ── */

cudaError_t cudaStreamCreate(cudaStream_t *stream) ANSWER(stream, make_handle())
cudaError_t cudaStreamCreateWithFlags(cudaStream_t *stream, unsigned flags) ANSWER(stream, make_handle())
cudaError_t cudaStreamCreateWithPriority(cudaStream_t *stream, unsigned flags, int priority)
  ANSWER(stream, make_handle())
cudaError_t cudaEventCreate(cudaEvent_t *event) ANSWER(event, make_handle())
cudaError_t cudaEventCreateWithFlags(cudaEvent_t *event, unsigned flags) ANSWER(event, make_handle())

/* Everything takes 50 ms, so that autotuners repeat little. */
cudaError_t cudaEventElapsedTime(float *ms, cudaEvent_t start, cudaEvent_t end) ANSWER(ms, 50)

cudaError_t cudaDeviceGetStreamPriorityRange(int *least, int *greatest) {
  *least = 0;
  ANSWER(greatest, -5)
}

cudaError_t cudaStreamSynchronize(cudaStream_t stream) {
  return report(standin_capturing(stream) ? cudaErrorStreamCaptureUnsupported : cudaSuccess);
}

/* A capture spreads from a stream to its events, and from those to the streams that wait for them. */
cudaError_t cudaEventRecord(cudaEvent_t event, cudaStream_t stream) {
  if (standin_capturing(stream)) standin_join_capture(event);
  return cudaSuccess;
}

cudaError_t cudaEventRecordWithFlags(cudaEvent_t event, cudaStream_t stream, unsigned flags) {
  return cudaEventRecord(event, stream);
}

cudaError_t cudaStreamWaitEvent(cudaStream_t stream, cudaEvent_t event, unsigned flags) {
  if (standin_capturing(event)) standin_join_capture(stream);
  return cudaSuccess;
}

/* ── Graphs ── */

cudaError_t cudaStreamBeginCapture(cudaStream_t stream, enum cudaStreamCaptureMode mode) {
  standin_join_capture(stream);
  return cudaSuccess;
}

cudaError_t cudaStreamEndCapture(cudaStream_t stream, cudaGraph_t *graph)
  ANSWER(graph, (cudaGraph_t)standin_end_capture())
cudaError_t cudaStreamIsCapturing(cudaStream_t stream, enum cudaStreamCaptureStatus *status)
  ANSWER(status, standin_capturing(stream) ? cudaStreamCaptureStatusActive : cudaStreamCaptureStatusNone)

cudaError_t cudaStreamGetCaptureInfo(cudaStream_t stream, enum cudaStreamCaptureStatus *status, unsigned long long *id,
                                     cudaGraph_t *graph, const cudaGraphNode_t **ends,
                                     const cudaGraphEdgeData **edges, size_t *end_count) {
  if (id) *id = (uintptr_t)standin_capturing(stream);
  if (graph) *graph = (cudaGraph_t)standin_capturing(stream);
  if (end_count) *end_count = 0;
  return cudaStreamIsCapturing(stream, status);
}

/* A hollow model's graph may be empty, of which torch would warn. */
cudaError_t cudaGraphGetNodes(cudaGraph_t graph, cudaGraphNode_t *nodes, size_t *count)
  ANSWER(count, standin_count_nodes((Graph *)graph) ?: 1)

cudaError_t cudaGraphInstantiate(cudaGraphExec_t *instance, cudaGraph_t graph, unsigned long long flags) {
  standin_hold_graph((Graph *)graph, 1);
  ANSWER(instance, (cudaGraphExec_t)graph)
}

cudaError_t cudaGraphInstantiateWithFlags(cudaGraphExec_t *instance, cudaGraph_t graph, unsigned long long flags) {
  return cudaGraphInstantiate(instance, graph, flags);
}

cudaError_t cudaGraphLaunch(cudaGraphExec_t instance, cudaStream_t stream) {
  standin_replay((Graph *)instance);
  return cudaSuccess;
}

cudaError_t cudaGraphDestroy(cudaGraph_t graph) {
  standin_hold_graph((Graph *)graph, -1);
  return cudaSuccess;
}

cudaError_t cudaGraphExecDestroy(cudaGraphExec_t instance) { return cudaGraphDestroy((cudaGraph_t)instance); }

/* ── Precompiled kernels. Only their names are kept, for the notes. ── */

#define MAX_KERNELS (1 << 18)

static struct {
  const void *function;
  const char *name;
} kernels[MAX_KERNELS];
static size_t kernel_count;

void **__cudaRegisterFatBinary(void *binary) { return make_handle(); }

void __cudaRegisterFunction(void **binary, const void *function, char *device_name, const char *name) {
  if (kernel_count == MAX_KERNELS) return;
  kernels[kernel_count].function = function;
  kernels[kernel_count].name = name;
  kernel_count++;
}

static const char *find_name(const void *function) {
  for (size_t i = 0; i < kernel_count; i++)
    if (kernels[i].function == function) return kernels[i].name;
  return "a kernel without a name";
}

static cudaError_t launch(const void *function) {
  int is_noted = standin_operator_depth(0) == 0; /* the search is slow */
  standin_launch(is_noted ? find_name(function) : "");
  return cudaSuccess;
}

cudaError_t __cudaGetKernel(const void **kernel, const void *function) ANSWER(kernel, function)
cudaError_t __cudaLaunchKernel(const void *kernel) { return launch(kernel); }

cudaError_t cudaLaunchKernel(const void *function, dim3 grid, dim3 block, void **arguments, size_t shared_bytes,
                             cudaStream_t stream) {
  return launch(function);
}

cudaError_t cudaLaunchCooperativeKernel(const void *function, dim3 grid, dim3 block, void **arguments,
                                        size_t shared_bytes, cudaStream_t stream) {
  return launch(function);
}

cudaError_t cudaLaunchKernelExC(const cudaLaunchConfig_t *config, const void *function, void **arguments) {
  return launch(function);
}

cudaError_t cudaFuncGetAttributes(struct cudaFuncAttributes *attributes, const void *function) {
  *attributes =
      (struct cudaFuncAttributes){.maxThreadsPerBlock = 1024, .numRegs = 32, .ptxVersion = 80, .binaryVersion = 80};
  return cudaSuccess;
}

cudaError_t cudaOccupancyMaxActiveBlocksPerMultiprocessor(int *blocks, const void *function, int threads,
                                                          size_t shared_bytes)
  ANSWER(blocks, 2)
cudaError_t cudaOccupancyMaxActiveBlocksPerMultiprocessorWithFlags(int *blocks, const void *function, int threads,
                                                                   size_t shared_bytes, unsigned flags)
  ANSWER(blocks, 2)
