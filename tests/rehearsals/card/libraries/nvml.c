/* libnvidia-ml.so.1, by which Ray and vLLM find the cards. A card's handle is its index plus one. */
#include <stdio.h>

#include "card.h"

#define SUCCESS 0
#define INVALID_ARGUMENT 2

typedef struct {
  size_t total, free, used;
} Memory;

int nvmlDeviceGetCount_v2(unsigned *count) {
  *count = standin_count_cards();
  return SUCCESS;
}

int nvmlDeviceGetHandleByIndex_v2(unsigned index, intptr_t *handle) {
  *handle = index + 1;
  return index < standin_count_cards() ? SUCCESS : INVALID_ARGUMENT;
}

int nvmlDeviceGetName(intptr_t handle, char *text, unsigned size) {
  snprintf(text, size, CARD_NAME);
  return SUCCESS;
}

int nvmlDeviceGetUUID(intptr_t handle, char *text, unsigned size) {
  snprintf(text, size, "GPU-00000000-0000-0000-0000-%012ld", handle - 1);
  return SUCCESS;
}

int nvmlSystemGetDriverVersion(char *text, unsigned size) {
  snprintf(text, size, DRIVER_VERSION);
  return SUCCESS;
}

int nvmlDeviceGetCudaComputeCapability(intptr_t handle, int *major, int *minor) {
  *major = 8;
  *minor = 9;
  return SUCCESS;
}

int nvmlDeviceGetMemoryInfo(intptr_t handle, Memory *memory) {
  memory->total = standin_card_bytes();
  memory->used = standin_used_bytes(handle - 1) + standin_reserved_bytes();
  memory->free = memory->total - memory->used;
  return SUCCESS;
}

int nvmlDeviceGetComputeRunningProcesses(intptr_t handle, unsigned *count, void *processes) {
  *count = 0;
  return SUCCESS;
}

const char *nvmlErrorString(int error) { return "error of the stand-in"; }
