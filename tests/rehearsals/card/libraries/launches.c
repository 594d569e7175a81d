/* Keeps track of the launches of precompiled kernels, which cannot run here. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdio.h>
#include <unistd.h>

#include "card.h"

#define MAX_NOTED_LAUNCHES 200

static __thread long launches;
static __thread int operator_depth;

long standin_count_launches(void) { return launches; }

int standin_operator_depth(int change) { return operator_depth += change; }

void standin_launch(const char *name) {
  static int noted;
  launches++;
  if (!operator_depth && noted++ < MAX_NOTED_LAUNCHES) standin_note("not-computed", name);
}

void standin_note(const char *kind, const char *name) {
  int file = standin_open_state("notes", O_WRONLY | O_APPEND);
  dprintf(file, "%s %.300s\n", kind, name);
  close(file);
}
