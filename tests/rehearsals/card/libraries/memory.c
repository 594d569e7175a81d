/* The card's memory and pinned memory are two arenas of host addresses. A page takes RAM only once it is written. */
#define _GNU_SOURCE
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>

#include "card.h"

#define PAGE ((size_t)4096)
#define ARENA_BYTES ((size_t)1 << 42)
#define ANONYMOUS (MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE)
#define HOLLOW_FROM_BYTES (3 * MIB)

static char *arena[PINNED + 1];
static char *next_address[PINNED + 1];

static void open_arenas(void) {
  for (Place place = DEVICE; place <= PINNED; place++) {
    arena[place] = mmap(NULL, ARENA_BYTES, PROT_NONE, ANONYMOUS, -1, 0);
    next_address[place] = arena[place];
  }
}

static size_t round_up(size_t size, size_t unit) { return (size + unit - 1) / unit * unit; }

/* Addresses are never reused, so a stale pointer faults. A free page precedes each range. */
void *standin_reserve(Place place, size_t size) {
  static pthread_once_t once = PTHREAD_ONCE_INIT;
  pthread_once(&once, open_arenas);

  size_t alignment = place == DEVICE ? 2 * MIB : PAGE;
  size_t span = round_up(size, alignment) + 2 * alignment;
  char *start = __atomic_fetch_add(next_address + place, span, __ATOMIC_SEQ_CST);
  return (void *)round_up((uintptr_t)start + PAGE, alignment);
}

void standin_map(void *start, size_t size, int is_usable) {
  int access = is_usable ? PROT_READ | PROT_WRITE : PROT_NONE;
  if (mmap(start, size, access, ANONYMOUS | MAP_FIXED, -1, 0) == MAP_FAILED) abort();
}

/* The page in front of an allocation holds its size. */
void *standin_allocate(Place place, size_t size) {
  size = round_up(size, PAGE);
  if (place == DEVICE && !standin_book(size)) return NULL;

  char *start = standin_reserve(place, size);
  standin_map(start - PAGE, size + PAGE, 1);
  ((size_t *)start)[-1] = size;
  return start;
}

size_t standin_size(const void *allocation) { return ((const size_t *)allocation)[-1]; }

void standin_free(void *allocation) {
  if (!allocation) return;
  size_t size = standin_size(allocation);
  standin_map((char *)allocation - PAGE, size + PAGE, 0);
  if (standin_place(allocation) == DEVICE) standin_book(-size);
}

Place standin_place(const void *pointer) {
  for (Place place = DEVICE; place <= PINNED; place++)
    if (arena[place] && (size_t)((const char *)pointer - arena[place]) < ARENA_BYTES) return place;
  return FOREIGN;
}

int standin_is_hollow(size_t size) { return size >= HOLLOW_FROM_BYTES && getenv("STANDIN_HOLLOW"); }

/* Zeros are written by giving pages back, so a cleared cache of many gigabytes takes no RAM. */
void standin_fill(void *target, int value, size_t size) {
  if (value || size < MIB || standin_place(target) == FOREIGN) {
    memset(target, value, size);
    return;
  }
  size_t head = -(uintptr_t)target % PAGE;
  size_t body = (size - head) / PAGE * PAGE;
  memset(target, 0, head);
  madvise((char *)target + head, body, MADV_DONTNEED);
  memset((char *)target + head + body, 0, size - head - body);
}

static void copy_written_pages(char *target, const char *source, size_t size) {
  size_t skew = (uintptr_t)source % PAGE;
  size_t pages = round_up(skew + size, PAGE) / PAGE;
  unsigned char *is_resident = malloc(pages);
  if (mincore((char *)source - skew, skew + size, is_resident)) abort();

  for (size_t page = 0; page < pages; page++) {
    size_t from = page ? page * PAGE - skew : 0;
    size_t to = page + 1 < pages ? (page + 1) * PAGE - skew : size;
    if (is_resident[page] & 1) memcpy(target + from, source + from, to - from);
  }
  free(is_resident);
}

/* A hollow copy keeps the small tensors that lie within a large segment, as they do when vLLM sleeps. */
void standin_copy(void *target, const void *source, size_t size) {
  if (!standin_is_hollow(size)) {
    memmove(target, source, size);
    return;
  }
  if (standin_place(target) == FOREIGN || target == source) return;
  standin_fill(target, 0, size);
  if (standin_place(source) != FOREIGN) copy_written_pages(target, source, size);
}
