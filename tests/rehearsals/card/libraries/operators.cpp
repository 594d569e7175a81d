// Makes torch's operators compute on the stand-in. An operator's real CUDA code runs first: it checks its arguments,
// allocates, and launches kernels that do nothing. Then a CPU kernel computes on the same bytes.
#include <ATen/CPUGeneratorImpl.h>
#include <ATen/core/dispatch/Dispatcher.h>
#include <ATen/ops/from_blob.h>
#include <c10/core/InferenceMode.h>
#include <c10/cuda/CUDAStream.h>

#include "card.h"

namespace {
using at::Tensor;
using c10::IValue;
using Stack = std::vector<IValue>;

enum Way { AFTER_LAUNCH, IN_FLOAT, INSTEAD };  // explained in stand_in/operators.py

void *get_stream() { return c10::cuda::getCurrentCUDAStream().stream(); }

IValue map_tensors(const IValue &value, const std::function<Tensor(const Tensor &)> &change) {
  if (value.isTensor()) return value.toTensor().defined() ? IValue(change(value.toTensor())) : value;
  if (!value.isTensorList() && !value.isOptionalTensorList()) return value;

  auto list = value.toList().copy();
  for (size_t i = 0; i < list.size(); i++) list.set(i, map_tensors(list.get(i), change));
  return list;
}

// Returns what a CPU kernel takes in place of this argument. A tensor keeps its bytes.
IValue view_on_host(const IValue &value) {
  if (value.isDevice()) return c10::Device(c10::kCPU);
  if (value.isGenerator()) {
    auto generator = value.toGenerator();
    return at::detail::createCPUGenerator(generator.current_seed() * 1000003 + generator.get_offset());
  }
  return map_tensors(value, [](const Tensor &tensor) {
    if (!tensor.is_cuda()) return tensor;
    return at::from_blob(tensor.data_ptr(), tensor.sizes(), tensor.strides(), at::dtype(tensor.scalar_type()));
  });
}

bool is_written(const c10::Argument &argument) { return argument.alias_info() && argument.alias_info()->isWrite(); }

void copy_result(const IValue &target, const IValue &source) {
  if (target.isTensorList() && source.isTensorList()) {
    for (size_t i = 0; i < source.toListRef().size(); i++) copy_result(target.toListRef()[i], source.toListRef()[i]);
  } else if (target.isTensor() && source.isTensor()) {
    const Tensor &to = target.toTensor();
    const Tensor &from = source.toTensor();
    if (to.defined() && from.defined() && from.numel() && to.data_ptr() != from.data_ptr()) to.copy_(from.view_as(to));
  }
}

// Writes zeros without taking RAM for them.
Tensor clear(const Tensor &tensor) {
  bool is_ours = standin_place(tensor.data_ptr()) != FOREIGN;
  if (is_ours && tensor.is_non_overlapping_and_dense()) standin_fill(tensor.data_ptr(), 0, tensor.nbytes());
  return tensor;
}

Tensor widen(const Tensor &tensor) { return tensor.element_size() == 2 ? tensor.to(at::kFloat) : tensor; }

// One call of an operator, whose CUDA code has run and whose results are yet to be computed.
struct Call {
  c10::OperatorHandle real, host;
  Way way;
  Stack arguments, results;

  void compute() const {
    c10::InferenceMode without_autograd;
    if (only_writes_zeros()) {
      clear(arguments[0].toTensor());
    } else if (is_hollow()) {
      for (const auto &result : results) map_tensors(result, clear);
    } else {
      call_host_kernel();
    }
  }

  void call_host_kernel() const {
    Stack stack = arguments;
    if (way == IN_FLOAT)
      for (auto &value : stack) value = map_tensors(value, widen);
    Stack given = stack;
    host.callBoxed(stack);  // replaces the arguments by the results

    for (size_t i = 0; i < given.size(); i++)
      if (is_written(real.schema().arguments()[i])) copy_result(arguments[i], given[i]);
    if (host != real && results.size() > 1) stack = stack[0].toListRef().vec();  // our kernels list the first results
    for (size_t i = 0; i < std::min(stack.size(), results.size()); i++) copy_result(results[i], stack[i]);
  }

  bool only_writes_zeros() const {
    const auto &name = real.schema().name();
    bool fills_with_zero = name == "aten::fill_" && arguments[1].isScalar() && arguments[1].toScalar().equal(0.0);
    if (name != "aten::zero_" && !fills_with_zero) return false;

    const Tensor &tensor = arguments[0].toTensor();
    return tensor.is_non_overlapping_and_dense() && standin_place(tensor.data_ptr()) != FOREIGN;
  }

  // Token ids and block tables are computed at any size, because control flow depends on them.
  bool is_hollow() const {
    bool has_large = false;
    bool has_floats = false;
    auto inspect = [&](const Tensor &tensor) {
      has_large |= standin_is_hollow(tensor.nbytes());
      has_floats |= tensor.is_floating_point();
      return tensor;
    };
    for (const auto &value : arguments) map_tensors(value, inspect);
    for (const auto &value : results) map_tensors(value, inspect);
    return has_large && has_floats;
  }
};

// While one of these lives, launches are not noted, and inner operators leave the computing to the outer one.
struct InsideOperator {
  InsideOperator() { standin_operator_depth(1); }
  ~InsideOperator() { standin_operator_depth(-1); }
};

// Takes the place of an operator's CUDA kernel in torch's dispatcher.
struct Interceptor final : c10::OperatorKernel {
  c10::SafeKernelFunction real;
  c10::OperatorHandle host;
  Way way;
  Interceptor(c10::SafeKernelFunction real, c10::OperatorHandle host, Way way) : real(real), host(host), way(way) {}

  void operator()(const c10::OperatorHandle &op, c10::DispatchKeySet keys, Stack *stack) {
    size_t first = stack->size() - op.schema().arguments().size();
    if (way == INSTEAD) return compute_instead(stack, first);
    if (standin_operator_depth(0)) return real.callBoxed(op, keys, stack);

    Stack arguments(stack->begin() + first, stack->end());
    long earlier_launches = standin_count_launches();
    {
      InsideOperator inside;
      real.callBoxed(op, keys, stack);
    }
    if (standin_count_launches() == earlier_launches) return;  // a view, an allocation or a plain copy

    c10::InferenceMode without_autograd;
    Call call{op, host, way};
    for (const auto &value : arguments) call.arguments.push_back(view_on_host(value));
    for (size_t i = first; i < stack->size(); i++) call.results.push_back(view_on_host((*stack)[i]));
    if (!standin_capturing(get_stream())) return call.compute();

    auto compute = [](void *data) { static_cast<Call *>(data)->compute(); };
    auto drop = [](void *data) { delete static_cast<Call *>(data); };
    standin_enqueue(get_stream(), compute, drop, new Call(call));
  }

  void compute_instead(Stack *stack, size_t first) {
    TORCH_CHECK(!standin_capturing(get_stream()), "CUDA error: operation not permitted when stream is capturing");
    for (size_t i = first; i < stack->size(); i++) (*stack)[i] = view_on_host((*stack)[i]);
    host.callBoxed(stack);

    auto move_to_card = [](const Tensor &tensor) { return tensor.contiguous().to(at::kCUDA); };
    for (size_t i = first; i < stack->size(); i++) (*stack)[i] = map_tensors((*stack)[i], move_to_card);
  }
};

struct IgnoreWarnings : c10::WarningHandler {
  void process(const c10::Warning &) override {}
};
}  // namespace

// Has the CPU kernel of `host_name` compute for the CUDA kernel of `name`.
extern "C" void standin_intercept(const char *name, const char *overload, const char *host_name, int way) {
  auto &dispatcher = c10::Dispatcher::singleton();
  auto op = dispatcher.findSchemaOrThrow(name, overload);
  auto real = op.getComputedKernelForDispatchKey(c10::DispatchKey::CUDA);
  auto host = dispatcher.findSchemaOrThrow(host_name, overload);
  auto kernel = c10::KernelFunction::makeFromBoxedFunctor(std::make_unique<Interceptor>(real, host, Way(way)));

  IgnoreWarnings about_overriding;
  c10::WarningUtils::WarningHandlerGuard guard(&about_overriding);
  // The registration ends with its handle, so that is never freed.
  new auto(dispatcher.registerImpl(op.operator_name(), c10::DispatchKey::CUDA, std::move(kernel), std::nullopt, nullptr,
                                   "stand-in"));
}
