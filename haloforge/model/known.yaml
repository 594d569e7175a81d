# Models by family, as `haloforge models list` shows them.
#
# config: what the config.json of all the family's models has. A row of `models` is
#   VERSION: [hub id, memory in GB that earlier documents named or null, hidden_size, num_hidden_layers,
#             num_attention_heads, num_key_value_heads, intermediate_size or null, {more keys of its config.json}]
# With these sizes the memory is estimated as for a run; no figure of it is typed here.
# lora: last names of the modules that get an adapter, for the family or a version; absent: the seven usual projections.
# refused: why haloforge cannot use the family, or a version (key `refused` in its last column).
# code: made for programs. cpu: the first choice without a GPU.
# licence: a key of COMMERCIAL_USE in known.py, for the family or a version; the comment names where it was read.
#   Absent: not known for sure, so the model is not chosen unasked.

qwen2.5-coder:
  licence: Apache-2.0  # Qwen's blog, "Qwen2.5-Coder Series"
  code: true
  default: 7b
  config: {model_type: qwen2, architectures: [Qwen2ForCausalLM], vocab_size: 151936, max_position_embeddings: 32768}
  models:
    0.5b: [Qwen/Qwen2.5-Coder-0.5B-Instruct, 2, 896, 24, 14, 2, 4864, {tie_word_embeddings: true}]
    1.5b: [Qwen/Qwen2.5-Coder-1.5B-Instruct, 4, 1536, 28, 12, 2, 8960, {tie_word_embeddings: true}]
    3b: [Qwen/Qwen2.5-Coder-3B-Instruct, 8, 2048, 36, 16, 2, 11008,
         {tie_word_embeddings: true, licence: Qwen Research}]
    7b: [Qwen/Qwen2.5-Coder-7B-Instruct, 14, 3584, 28, 28, 4, 18944, {vocab_size: 152064}]
    14b: [Qwen/Qwen2.5-Coder-14B-Instruct, null, 5120, 48, 40, 8, 13824, {vocab_size: 152064}]
    32b: [Qwen/Qwen2.5-Coder-32B-Instruct, null, 5120, 64, 40, 8, 27648, {vocab_size: 152064}]

qwen3-coder:
  licence: Apache-2.0  # the model cards
  code: true
  default: 30b-a3b
  lora: [q_proj, k_proj, v_proj, o_proj]
  config:
    {model_type: qwen3_moe, architectures: [Qwen3MoeForCausalLM], vocab_size: 151936, max_position_embeddings: 262144,
     head_dim: 128, num_experts_per_tok: 8}
  models:
    30b-a3b: [Qwen/Qwen3-Coder-30B-A3B-Instruct, null, 2048, 48, 32, 4, 6144,
              {num_experts: 128, moe_intermediate_size: 768}]
    480b-a35b: [Qwen/Qwen3-Coder-480B-A35B-Instruct, null, 6144, 62, 96, 8, 8192,
                {num_experts: 160, moe_intermediate_size: 2560}]

deepseek-coder:
  licence: DeepSeek  # README of deepseek-ai/DeepSeek-Coder
  code: true
  default: 6.7b
  config: {model_type: llama, architectures: [LlamaForCausalLM], vocab_size: 32256, max_position_embeddings: 16384}
  models:
    1.3b: [deepseek-ai/deepseek-coder-1.3b-instruct, 4, 2048, 24, 16, 16, 5504]
    6.7b: [deepseek-ai/deepseek-coder-6.7b-instruct, 14, 4096, 32, 32, 32, 11008]
    33b: [deepseek-ai/deepseek-coder-33b-instruct, 70, 7168, 62, 56, 8, 19200]

codellama:
  licence: Llama  # LICENSE and README of meta-llama/codellama
  code: true
  default: 7b
  config: {model_type: llama, architectures: [LlamaForCausalLM], vocab_size: 32016, max_position_embeddings: 16384}
  models:
    7b: [codellama/CodeLlama-7b-Instruct-hf, 14, 4096, 32, 32, 32, 11008]
    13b: [codellama/CodeLlama-13b-Instruct-hf, 28, 5120, 40, 40, 40, 13824]
    34b: [codellama/CodeLlama-34b-Instruct-hf, 70, 8192, 48, 64, 8, 22016, {vocab_size: 32000}]

starcoder2:
  licence: OpenRAIL-M  # the StarCoder2 paper
  code: true
  default: 7b
  lora: [q_proj, k_proj, v_proj, o_proj, c_fc, c_proj]
  config:
    {model_type: starcoder2, architectures: [Starcoder2ForCausalLM], vocab_size: 49152, max_position_embeddings: 16384,
     tie_word_embeddings: true}
  models:
    3b: [bigcode/starcoder2-3b, 8, 3072, 30, 24, 2, 12288]
    7b: [bigcode/starcoder2-7b, 14, 4608, 32, 36, 4, 18432]
    15b: [bigcode/starcoder2-15b, 32, 6144, 40, 48, 4, 24576, {tie_word_embeddings: false}]

llama:
  licence: Llama  # the LICENSE files in meta-llama/llama-models
  default: 3.1-8b
  config: {model_type: llama, architectures: [LlamaForCausalLM], vocab_size: 128256, max_position_embeddings: 131072}
  models:
    3.3-70b: [meta-llama/Llama-3.3-70B-Instruct, 40, 8192, 80, 64, 8, 28672]
    3.2-1b: [meta-llama/Llama-3.2-1B-Instruct, 4, 2048, 16, 32, 8, 8192, {tie_word_embeddings: true}]
    3.2-3b: [meta-llama/Llama-3.2-3B-Instruct, 6, 3072, 28, 24, 8, 8192, {tie_word_embeddings: true}]
    3.2-11b: [meta-llama/Llama-3.2-11B-Vision-Instruct, 12, 4096, 40, 32, 8, 14336,
              {model_type: mllama, architectures: [MllamaForConditionalGeneration],
               refused: vLLM has dropped its architecture after 0.10.2}]
    3.2-90b: [meta-llama/Llama-3.2-90B-Vision-Instruct, 48, 8192, 100, 64, 8, 28672,
              {model_type: mllama, architectures: [MllamaForConditionalGeneration],
               refused: vLLM has dropped its architecture after 0.10.2}]
    3.1-8b: [meta-llama/Llama-3.1-8B-Instruct, 8, 4096, 32, 32, 8, 14336]
    3.1-405b: [meta-llama/Llama-3.1-405B-Instruct, 128, 16384, 126, 128, 8, 53248]
    2-7b: [meta-llama/Llama-2-7b-chat-hf, null, 4096, 32, 32, 32, 11008,
           {vocab_size: 32000, max_position_embeddings: 4096}]
    2-13b: [meta-llama/Llama-2-13b-chat-hf, null, 5120, 40, 40, 40, 13824,
            {vocab_size: 32000, max_position_embeddings: 4096}]

mistral:
  licence: Apache-2.0  # docs.mistral.ai, open-weight models
  default: 7b
  config: {model_type: mistral, architectures: [MistralForCausalLM], vocab_size: 32768, max_position_embeddings: 32768}
  models:
    7b: [mistralai/Mistral-7B-Instruct-v0.3, null, 4096, 32, 32, 8, 14336]
    nemo-12b: [mistralai/Mistral-Nemo-Instruct-2407, null, 5120, 40, 32, 8, 14336,
               {head_dim: 128, vocab_size: 131072, max_position_embeddings: 131072}]

mixtral:
  licence: Apache-2.0  # docs.mistral.ai, open-weight models
  default: 8x7b
  lora: [q_proj, k_proj, v_proj, o_proj]
  config:
    {model_type: mixtral, architectures: [MixtralForCausalLM], vocab_size: 32000, max_position_embeddings: 32768,
     num_local_experts: 8, num_experts_per_tok: 2}
  models:
    8x7b: [mistralai/Mixtral-8x7B-Instruct-v0.1, null, 4096, 32, 32, 8, 14336]
    8x22b: [mistralai/Mixtral-8x22B-Instruct-v0.1, null, 6144, 56, 48, 8, 16384,
            {vocab_size: 32768, max_position_embeddings: 65536}]

falcon:
  licence: Apache-2.0  # the list eugeneyan/open-llms
  default: 7b
  lora: [query_key_value, dense, dense_h_to_4h, dense_4h_to_h]
  config:
    {model_type: falcon, architectures: [FalconForCausalLM], vocab_size: 65024, max_position_embeddings: 2048,
     tie_word_embeddings: true}
  models:
    7b: [tiiuae/falcon-7b-instruct, null, 4544, 32, 71, 1, 18176]
    40b: [tiiuae/falcon-40b-instruct, null, 8192, 60, 128, 8, 32768]

falcon3:
  default: 7b
  config:
    {model_type: llama, architectures: [LlamaForCausalLM], vocab_size: 131072, max_position_embeddings: 32768,
     head_dim: 256}
  models:
    1b: [tiiuae/Falcon3-1B-Instruct, null, 2048, 18, 8, 4, 8192, {max_position_embeddings: 8192}]
    3b: [tiiuae/Falcon3-3B-Instruct, null, 3072, 22, 12, 4, 9216]
    7b: [tiiuae/Falcon3-7B-Instruct, null, 3072, 28, 12, 4, 23040]
    10b: [tiiuae/Falcon3-10B-Instruct, null, 3072, 40, 12, 4, 23040]

qwen3:
  licence: Apache-2.0  # README of QwenLM/Qwen3
  default: 8b
  config:
    {model_type: qwen3, architectures: [Qwen3ForCausalLM], vocab_size: 151936, max_position_embeddings: 40960,
     head_dim: 128}
  models:
    0.6b: [Qwen/Qwen3-0.6B, null, 1024, 28, 16, 8, 3072, {tie_word_embeddings: true}]
    1.7b: [Qwen/Qwen3-1.7B, null, 2048, 28, 16, 8, 6144, {tie_word_embeddings: true}]
    4b: [Qwen/Qwen3-4B, null, 2560, 36, 32, 8, 9728, {tie_word_embeddings: true}]
    8b: [Qwen/Qwen3-8B, null, 4096, 36, 32, 8, 12288]
    14b: [Qwen/Qwen3-14B, null, 5120, 40, 40, 8, 17408]
    32b: [Qwen/Qwen3-32B, null, 5120, 64, 64, 8, 25600]

qwen3.5:
  licence: Apache-2.0  # README of QwenLM/Qwen3.5
  default: 9b
  lora: [q_proj, k_proj, v_proj, o_proj, gate_proj, up_proj, down_proj, out_proj]
  config:
    {model_type: qwen3_5, architectures: [Qwen3_5ForConditionalGeneration], vocab_size: 248320,
     max_position_embeddings: 262144, head_dim: 256, full_attention_interval: 4, linear_num_key_heads: 16,
     linear_num_value_heads: 32}
  models:
    0.8b: [Qwen/Qwen3.5-0.8B, null, 1024, 24, 8, 2, 3584, {linear_num_value_heads: 16, tie_word_embeddings: true}]
    2b: [Qwen/Qwen3.5-2B, null, 2048, 24, 8, 2, 6144, {linear_num_value_heads: 16, tie_word_embeddings: true}]
    4b: [Qwen/Qwen3.5-4B, null, 2560, 32, 16, 4, 9216, {tie_word_embeddings: true}]
    9b: [Qwen/Qwen3.5-9B, null, 4096, 32, 16, 4, 12288]
    27b: [Qwen/Qwen3.5-27B, null, 5120, 64, 24, 4, 17408, {linear_num_value_heads: 48}]

qwen3.6:
  licence: Apache-2.0  # the model cards
  default: 35b-a3b
  lora: [q_proj, k_proj, v_proj, o_proj, gate_proj, up_proj, down_proj, out_proj]
  config:
    {model_type: qwen3_5, architectures: [Qwen3_5ForConditionalGeneration], vocab_size: 248320,
     max_position_embeddings: 262144, head_dim: 256, full_attention_interval: 4, linear_num_key_heads: 16}
  models:
    27b: [Qwen/Qwen3.6-27B, null, 5120, 64, 24, 4, 17408, {linear_num_value_heads: 48}]
    35b-a3b: [Qwen/Qwen3.6-35B-A3B, null, 2048, 40, 16, 2, null,
              {model_type: qwen3_5_moe, architectures: [Qwen3_5MoeForConditionalGeneration],
               linear_num_value_heads: 32, num_experts: 256, num_experts_per_tok: 8, moe_intermediate_size: 512,
               shared_expert_intermediate_size: 512, lora: [q_proj, k_proj, v_proj, o_proj, out_proj]}]

qwen3.8:
  licence: Apache-2.0  # the model card; Flash-Next has a licence of its own
  default: 27b
  lora: [q_proj, k_proj, v_proj, o_proj, gate_proj, up_proj, down_proj, out_proj]
  config:
    {model_type: qwen3_5, architectures: [Qwen3_5ForConditionalGeneration], vocab_size: 248320,
     max_position_embeddings: 262144, head_dim: 256, full_attention_interval: 4, linear_num_key_heads: 16,
     linear_num_value_heads: 48}
  models:
    27b: [Qwen/Qwen3.8-27B, null, 5120, 64, 24, 4, 17408]
    flash-next: [Qwen/Qwen3.8-Flash-Next, null, 2560, 48, 24, 2, null,
                 {model_type: qwen4_exp, architectures: [Qwen4ExpForConditionalGeneration], num_experts: 512,
                  num_experts_per_tok: 10, moe_intermediate_size: 640, shared_expert_intermediate_size: 640,
                  ple_layer_ids: [2], ple_embed_dim: 2560, ngram_vocab_size_base: 20000000,
                  lora: [q_proj, k_proj, v_proj, o_proj, out_proj], licence: null}]

granite:
  licence: Apache-2.0  # the model card
  cpu: true
  default: 4.0-350m
  lora: [q_proj, k_proj, v_proj, o_proj, input_linear, output_linear]
  config:
    {model_type: granitemoehybrid, architectures: [GraniteMoeHybridForCausalLM], vocab_size: 100352,
     max_position_embeddings: 32768, tie_word_embeddings: true}
  models:
    4.0-350m: [ibm-granite/granite-4.0-350m, null, 1024, 28, 16, 4, 2048]

gemma:
  licence: Gemma  # Google's Gemma documentation
  default: 4b
  config:
    {model_type: gemma3, architectures: [Gemma3ForConditionalGeneration], vocab_size: 262208,
     max_position_embeddings: 131072, head_dim: 256, tie_word_embeddings: true, sliding_window: 1024}
  models:
    1b: [google/gemma-3-1b-it, null, 1152, 26, 4, 1, 6912,
         {model_type: gemma3_text, architectures: [Gemma3ForCausalLM], vocab_size: 262144,
          max_position_embeddings: 32768, sliding_window: 512}]
    4b: [google/gemma-3-4b-it, null, 2560, 34, 8, 4, 10240]
    12b: [google/gemma-3-12b-it, null, 3840, 48, 16, 8, 15360]
    27b: [google/gemma-3-27b-it, null, 5376, 62, 32, 16, 21504, {head_dim: 128}]

gemma4:
  licence: Apache-2.0  # Google's Gemma 4 documentation
  default: e4b
  lora: [q_proj, k_proj, v_proj, o_proj, gate_proj, up_proj, down_proj, per_layer_input_gate, per_layer_projection]
  config:
    {model_type: gemma4, architectures: [Gemma4ForConditionalGeneration], vocab_size: 262144,
     max_position_embeddings: 131072, head_dim: 256, global_head_dim: 512, tie_word_embeddings: true,
     sliding_window: 512}
  models:
    e2b: [google/gemma-4-E2B-it, null, 1536, 35, 8, 1, 6144,
          {hidden_size_per_layer_input: 256, num_kv_shared_layers: 20, use_double_wide_mlp: true,
           sliding_window_pattern: 5}]
    e4b: [google/gemma-4-E4B-it, null, 2560, 42, 8, 2, 10240,
          {hidden_size_per_layer_input: 256, num_kv_shared_layers: 18}]
    26b-a4b: [google/gemma-4-26B-A4B-it, null, 2816, 30, 16, 8, 2112,
              {max_position_embeddings: 262144, sliding_window: 1024, attention_k_eq_v: true,
               num_global_key_value_heads: 2, enable_moe_block: true, num_experts: 128, top_k_experts: 8,
               moe_intermediate_size: 704, lora: [q_proj, v_proj, o_proj]}]
    31b: [google/gemma-4-31B-it, null, 5376, 60, 32, 16, 21504,
          {max_position_embeddings: 262144, sliding_window: 1024, attention_k_eq_v: true, num_global_key_value_heads: 4,
           lora: [q_proj, v_proj, o_proj, gate_proj, up_proj, down_proj]}]

phi:
  licence: MIT  # the model cards
  default: 4-mini
  lora: [qkv_proj, o_proj, gate_up_proj, down_proj]
  config: {model_type: phi3, architectures: [Phi3ForCausalLM], max_position_embeddings: 131072}
  models:
    3.5-mini: [microsoft/Phi-3.5-mini-instruct, null, 3072, 32, 32, 32, 8192, {vocab_size: 32064}]
    4-mini: [microsoft/Phi-4-mini-instruct, null, 3072, 32, 24, 8, 8192,
             {vocab_size: 200064, tie_word_embeddings: true}]
    "4": [microsoft/phi-4, null, 5120, 40, 40, 10, 17920, {vocab_size: 100352, max_position_embeddings: 16384}]

smollm:
  licence: Apache-2.0  # SmolLM2's model cards; for SmolLM3, others' notices
  default: 2-1.7b
  config:
    {model_type: llama, architectures: [LlamaForCausalLM], vocab_size: 49152, max_position_embeddings: 8192,
     tie_word_embeddings: true}
  models:
    2-135m: [HuggingFaceTB/SmolLM2-135M-Instruct, null, 576, 30, 9, 3, 1536]
    2-360m: [HuggingFaceTB/SmolLM2-360M-Instruct, null, 960, 32, 15, 5, 2560]
    2-1.7b: [HuggingFaceTB/SmolLM2-1.7B-Instruct, null, 2048, 24, 32, 32, 8192]
    3-3b: [HuggingFaceTB/SmolLM3-3B, null, 2048, 36, 16, 4, 11008,
           {model_type: smollm3, architectures: [SmolLM3ForCausalLM], vocab_size: 128256,
            max_position_embeddings: 65536}]

gpt-oss:
  licence: Apache-2.0  # README of openai/gpt-oss
  default: 20b
  lora: [q_proj, k_proj, v_proj, o_proj]
  config:
    {model_type: gpt_oss, architectures: [GptOssForCausalLM], vocab_size: 201088, max_position_embeddings: 131072,
     head_dim: 64, num_experts_per_tok: 4, sliding_window: 128, quantization_config: {quant_method: mxfp4}}
  models:
    20b: [openai/gpt-oss-20b, null, 2880, 24, 64, 8, 2880, {num_local_experts: 32}]
    120b: [openai/gpt-oss-120b, null, 2880, 36, 64, 8, 2880, {num_local_experts: 128}]
