# Fine-tuning on up to 10,000 rows: several epochs, and early stopping when the held-out loss stops falling.
#   haloforge sft train --config sft_small_data.yaml --model path/to/model --data train.jsonl
lora:
  dropout: 0.1

training:
  epochs: 5
  gradient_accumulation_steps: 4         # an optimizer step sees 2 × 4 rows
  learning_rate: 2.0e-4

data:
  validation_split: 0.1
