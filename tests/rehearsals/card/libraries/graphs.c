/* A graph is a list of deferred calls. There is one capture at a time. */
#include <stdlib.h>

#include "card.h"

typedef struct {
  void (*run)(void *);
  void (*drop)(void *);
  void *data;
} Node;

struct Graph {
  Node *nodes;
  size_t count;
  int holders;
};

static Graph *captured;
static void *members[4096]; /* the streams and events that take part in the capture */
static size_t member_count;

void standin_enqueue(void *stream, void (*run)(void *), void (*drop)(void *), void *data) {
  if (!standin_capturing(stream)) {
    run(data);
    drop(data);
    return;
  }
  captured->nodes = realloc(captured->nodes, (captured->count + 1) * sizeof(Node));
  captured->nodes[captured->count++] = (Node){run, drop, data};
}

void standin_join_capture(void *member) {
  if (!captured) {
    captured = calloc(1, sizeof(Graph));
    standin_hold_graph(captured, 1);
  }
  if (!standin_capturing(member)) members[member_count++] = member;
}

Graph *standin_capturing(void *member) {
  for (size_t i = 0; i < member_count; i++)
    if (members[i] == member) return captured;
  return NULL;
}

Graph *standin_end_capture(void) {
  Graph *graph = captured;
  captured = NULL;
  member_count = 0;
  return graph;
}

size_t standin_count_nodes(Graph *graph) { return graph->count; }

void standin_replay(Graph *graph) {
  for (size_t i = 0; i < graph->count; i++) graph->nodes[i].run(graph->nodes[i].data);
}

/* A graph lives until both it and its instantiated form are destroyed. */
void standin_hold_graph(Graph *graph, int change) {
  graph->holders += change;
  if (graph->holders) return;

  for (size_t i = 0; i < graph->count; i++) graph->nodes[i].drop(graph->nodes[i].data);
  free(graph->nodes);
  free(graph);
}
