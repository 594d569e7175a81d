/* The cards' memory is one account that all processes share: a file with a slot for each process.
 *
 * A slot counts while its process holds a lock on it, so the memory of a killed process is free at once.
 */
#define _GNU_SOURCE
#include <cuda.h>
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/mman.h>
#include <unistd.h>

#include "card.h"

#define SLOTS 64
#define CONTEXT_BYTES (400 * MIB) /* assumed, as is the reserved part: no card was measured */

typedef struct {
  int64_t pid, card, bytes;
} Slot;

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static int account_file = -1;
static Slot *slots;
static Slot *own_slot;

static size_t read_setting(const char *name, size_t otherwise) {
  const char *text = getenv(name);
  return text ? strtoull(text, NULL, 10) : otherwise;
}

int standin_count_cards(void) { return read_setting("STANDIN_CARDS", 1); }
size_t standin_card_bytes(void) { return read_setting("STANDIN_CARD_MIB", 24564) * MIB; }
size_t standin_reserved_bytes(void) { return 480 * MIB; }
size_t standin_usable_bytes(void) { return standin_card_bytes() - standin_reserved_bytes(); }

/* As with the real driver, the list of visible cards ends at the first entry that names none. */
int standin_count_visible(void) {
  const char *entry = getenv("CUDA_VISIBLE_DEVICES");
  if (!entry) return standin_count_cards();

  int count = 0;
  while (*entry >= '0' && *entry < '0' + standin_count_cards()) {
    count++;
    if (entry[1] != ',') break;
    entry += 2;
  }
  return count;
}

/* A process can use only the first card that it sees. */
int standin_own_card(void) {
  if (own_slot) return own_slot->card;
  const char *visible = getenv("CUDA_VISIBLE_DEVICES");
  return visible ? atoi(visible) : 0;
}

int standin_open_state(const char *name, int flags) {
  char path[4096];
  snprintf(path, sizeof path, "%s/%s", getenv("STANDIN_STATE"), name);
  int file = open(path, flags | O_CREAT | O_CLOEXEC, 0666);
  if (file < 0) {
    perror(path);
    abort();
  }
  return file;
}

static void open_account(void) {
  if (slots) return;
  account_file = standin_open_state("account", O_RDWR);
  if (ftruncate(account_file, SLOTS * sizeof(Slot))) abort();
  slots = mmap(NULL, SLOTS * sizeof(Slot), PROT_READ | PROT_WRITE, MAP_SHARED, account_file, 0);
}

static int is_alive(int slot) {
  if (slots + slot == own_slot) return 1;
  struct flock probe = {.l_type = F_WRLCK, .l_start = slot, .l_len = 1};
  return !fcntl(account_file, F_GETLK, &probe) && probe.l_type != F_UNLCK;
}

size_t standin_used_bytes(int card) {
  open_account();
  size_t sum = 0;
  for (int slot = 0; slot < SLOTS; slot++)
    if (slots[slot].card == card && slots[slot].bytes && is_alive(slot)) sum += slots[slot].bytes;
  return sum;
}

/* A line has the card, the bytes of all processes on it, and this process's bytes, id and name. */
static void write_ledger(size_t used_bytes) {
  static int ledger = -1;
  if (ledger < 0) ledger = standin_open_state("ledger", O_WRONLY | O_APPEND);
  dprintf(ledger, "%ld %zu %ld %ld %.40s\n", own_slot->card, used_bytes, own_slot->bytes, own_slot->pid,
          program_invocation_name);
}

int standin_book(int64_t change) {
  pthread_mutex_lock(&lock);
  flock(account_file, LOCK_EX);

  size_t used_bytes = standin_used_bytes(own_slot->card) + change;
  int fits = change <= 0 || used_bytes <= standin_usable_bytes();
  if (fits) {
    own_slot->bytes += change;
    write_ledger(used_bytes);
  }

  flock(account_file, LOCK_UN);
  pthread_mutex_unlock(&lock);
  return fits;
}

static Slot *claim_slot(void) {
  open_account();
  for (int slot = 0; slot < SLOTS; slot++) {
    struct flock claim = {.l_type = F_WRLCK, .l_start = slot, .l_len = 1};
    if (fcntl(account_file, F_SETLK, &claim)) continue;
    slots[slot] = (Slot){.pid = getpid(), .card = standin_own_card()};
    return slots + slot;
  }
  abort();
}

int standin_open_context(void) {
  /* The real driver also refuses a child that was forked after CUDA's start. */
  if (own_slot && own_slot->pid != getpid()) return CUDA_ERROR_NOT_INITIALIZED;
  if (standin_has_context()) return CUDA_SUCCESS;
  if (!standin_count_visible()) return CUDA_ERROR_NO_DEVICE;

  if (!own_slot) own_slot = claim_slot();
  return standin_book(CONTEXT_BYTES) ? CUDA_SUCCESS : CUDA_ERROR_OUT_OF_MEMORY;
}

int standin_has_context(void) { return own_slot && own_slot->bytes; }
