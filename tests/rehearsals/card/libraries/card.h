/* What the stand-in's libraries share. All of it lives in libcuda.so.1. */
#pragma once
#include <stddef.h>
#include <stdint.h>

#define MIB ((size_t)1 << 20)
#define CARD_NAME "Stand-in card"
#define DRIVER_VERSION "580.95.05"
#define CUDA_DRIVER_API 13000

#ifdef __cplusplus
extern "C" {
#endif

/* account.c: the cards, and who has how much of their memory. */
int standin_count_cards(void);
int standin_count_visible(void);
size_t standin_card_bytes(void);     /* what NVML calls total */
size_t standin_reserved_bytes(void); /* the driver's part of that, which CUDA never sees */
size_t standin_usable_bytes(void);   /* the rest */
size_t standin_used_bytes(int card); /* by all living processes */
int standin_own_card(void);
int standin_open_context(void); /* returns a CUDA error */
int standin_has_context(void);
int standin_book(int64_t change); /* returns 0 if the card is full */
int standin_open_state(const char *name, int flags);

/* memory.c: the card's memory is host memory. */
typedef enum { FOREIGN, DEVICE, PINNED } Place;
void *standin_reserve(Place place, size_t size);
void standin_map(void *start, size_t size, int is_usable);
void *standin_allocate(Place place, size_t size);
size_t standin_size(const void *allocation);
void standin_free(void *allocation);
Place standin_place(const void *pointer);
int standin_is_hollow(size_t size); /* whether data of this size is dropped */
void standin_fill(void *target, int value, size_t size);
void standin_copy(void *target, const void *source, size_t size);

/* graphs.c: work runs at once, or joins the graph that its stream captures. */
typedef struct Graph Graph;
void standin_enqueue(void *stream, void (*run)(void *), void (*drop)(void *), void *data); /* `drop` frees `data` */
void standin_join_capture(void *member); /* a stream or an event; the first one begins a capture */
Graph *standin_capturing(void *member);
Graph *standin_end_capture(void);
size_t standin_count_nodes(Graph *graph);
void standin_hold_graph(Graph *graph, int change);
void standin_replay(Graph *graph);

/* launches.c: precompiled kernels do nothing. They are counted, and noted unless an operator computes for them. */
void standin_launch(const char *name);
long standin_count_launches(void);
int standin_operator_depth(int change);
void standin_note(const char *kind, const char *name);

/* driver.c */
int standin_attribute(int attribute);

#ifdef __cplusplus
}
#endif
