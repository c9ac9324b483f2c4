"""Writes tiny models with random weights into the current folder. Some have a second copy of their weights."""
import json
import os

import diffusers
import safetensors.torch
import tokenizers
import torch
import transformers

torch.manual_seed(1)
SMALL = dict(vocab_size=258, hidden_size=64, intermediate_size=64, num_hidden_layers=1, num_attention_heads=2,
             max_position_embeddings=128)


def write(path, content):
    os.makedirs(os.path.dirname(path), exist_ok=True)
    with open(path, "w") as file:
        json.dump(content, file)


def save_tokenizer(folder):
    words = ["<s>", "</s>", *sorted(tokenizers.pre_tokenizers.ByteLevel.alphabet())]
    inner = tokenizers.Tokenizer(tokenizers.models.BPE({word: i for i, word in enumerate(words)}, []))
    inner.pre_tokenizer, inner.decoder = tokenizers.pre_tokenizers.ByteLevel(), tokenizers.decoders.ByteLevel()
    tokenizer = transformers.PreTrainedTokenizerFast(tokenizer_object=inner, bos_token="<s>", eos_token="</s>", pad_token="</s>")
    tokenizer.chat_template = "{% for m in messages %}{{ m.content }}{% endfor %}"
    tokenizer.save_pretrained(folder)


chat = transformers.LlamaForCausalLM(transformers.LlamaConfig(**SMALL, bos_token_id=0, eos_token_id=1))
chat.save_pretrained("Chat", max_shard_size="100KB")
save_tokenizer("Chat")
os.makedirs("Chat/original")
torch.save(chat.state_dict(), "Chat/original/consolidated.00.pth")

embed = transformers.BertModel(transformers.BertConfig(**SMALL))
embed.save_pretrained("Embed")
save_tokenizer("Embed")
torch.save(embed.state_dict(), "Embed/pytorch_model.bin")
modules = [("", "Transformer"), ("1_Pooling", "Pooling"), ("2_Normalize", "Normalize")]  # the last has no folder, as on the hub
write("Embed/modules.json", [dict(idx=i, name=str(i), path=path, type="sentence_transformers.models." + kind)
                             for i, (path, kind) in enumerate(modules)])
write("Embed/1_Pooling/config.json", dict(word_embedding_dimension=64))
write("Embed/sentence_bert_config.json", dict(max_seq_length=64, do_lower_case=False))

unet = diffusers.UNet2DModel(sample_size=8, block_out_channels=(8,), layers_per_block=1, norm_num_groups=2,
                             down_block_types=("DownBlock2D",), up_block_types=("UpBlock2D",))
paint = diffusers.DDPMPipeline(unet, diffusers.DDPMScheduler())
paint.save_pretrained("Paint")
paint.save_pretrained("Paint", variant="fp16")
paint.save_pretrained("Paint", safe_serialization=False)
paint.save_pretrained("Shards", max_shard_size="8KB")

os.makedirs("Style")
layer = "unet.mid_block.attentions.0.to_q"
safetensors.torch.save_file({layer + ".lora_A.weight": torch.ones(2, 8), layer + ".lora_B.weight": torch.ones(8, 2)},
                            "Style/pytorch_lora_weights.safetensors")
