// torch's caching allocator for pinned RAM, over malloc. It reads its options from the environment, as in torch.
#include <ATen/core/CachingHostAllocator.h>

namespace {

// vLLM copies synchronously, so no block is ever tied to a stream.
struct NoStream {
  NoStream() = default;
  explicit NoStream(c10::Stream) {}
  operator c10::Stream() const { return c10::Stream(c10::Stream::DEFAULT, c10::Device(c10::kCPU)); }
  bool operator==(const NoStream&) const = default;
};

}  // namespace

template <>
struct std::hash<NoStream> {
  size_t operator()(const NoStream&) const { return 0; }
};

namespace {

using Block = at::HostBlock<NoStream>;

struct MallocAllocator : at::CachingHostAllocatorImpl<NoStream, int, Block> {
  void allocate_host_memory(size_t size, void** memory) override { *memory = std::malloc(size); }
  void free_block(Block* block) override { std::free(block->ptr_); }
  void record_stream(std::optional<std::vector<int>>&, NoStream) override {}
  bool query_event(int&) override { return true; }
  NoStream get_current_stream() const override { return {}; }
  bool stream_is_capturing(NoStream) const override { return false; }
};

MallocAllocator& allocator = *new MallocAllocator;

}  // namespace

extern "C" {
void* allocate_block(size_t size) { return allocator.allocate(size).second; }
size_t get_block_size(void* block) { return static_cast<Block*>(block)->size_; }
void release_block(void* block) { allocator.free(block); }
}
