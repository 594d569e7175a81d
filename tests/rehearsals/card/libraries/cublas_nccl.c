/* The few functions of cuBLAS, cuBLASLt and NCCL that must give an answer. Each of the three is built with them. */

#define HANDLE ((void *)0xD0)

int cublasCreate_v2(void **handle) {
  *handle = HANDLE;
  return 0;
}

int cublasLtCreate(void **handle) { return cublasCreate_v2(handle); }

int cublasLtMatmulAlgoGetHeuristic(void *handle, void *operation, void *a, void *b, void *c, void *d, void *preference,
                                   int wanted, void *results, int *count) {
  *count = 1;
  return 0;
}

int ncclGetVersion(int *version) {
  *version = 22907;
  return 0;
}
