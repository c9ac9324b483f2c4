package e2e

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"slices"
)

// Types of GGUF's metadata.
const (
	ggufUint32  uint32 = 4
	ggufInt32   uint32 = 5
	ggufFloat32 uint32 = 6
	ggufString  uint32 = 8
	ggufArray   uint32 = 9
)

// ggufSection is a part of a GGUF file.
type ggufSection struct {
	bytes.Buffer
	entries uint64
}

// add appends an entry that consists of strings, numbers and slices of numbers.
func (s *ggufSection) add(values ...any) {
	s.entries++
	for _, v := range values {
		if text, ok := v.(string); ok {
			v = append(binary.LittleEndian.AppendUint64(nil, uint64(len(text))), text...)
		}
		if err := binary.Write(s, binary.LittleEndian, v); err != nil {
			panic(err)
		}
	}
}

// The shape of tinyLlama. Rows are multiples of 256, the block size of quantizations such as Q4_K.
const (
	llamaWidth, llamaHidden = 512, 1024
	llamaBlocks, llamaHeads = 7, 8
	llamaTokens, firstWord  = 512, 3 + 256
)

// tinyLlama returns a GGUF file of 72 MiB with random weights. It generates words such as " w17".
func tinyLlama() []byte {
	var tensors, data ggufSection
	random := rand.New(rand.NewPCG(1, 2))
	tensor := func(name string, values []float32, shape ...uint64) {
		const float32Type = uint32(0)
		tensors.add(name+".weight", uint32(len(shape)), shape, float32Type, uint64(data.Len()))
		data.add(values)
	}
	norm := func(name string) { tensor(name, slices.Repeat([]float32{1}, llamaWidth), llamaWidth) }
	matrix := func(name string, columns, rows uint64) {
		values := make([]float32, columns*rows)
		for i := range values {
			values[i] = float32(0.08 * random.NormFloat64())
		}
		if name == "output" {
			clear(values[:firstWord*columns]) // other tokens than words are not printable
		}
		tensor(name, values, columns, rows)
	}
	matrix("token_embd", llamaWidth, llamaTokens)
	norm("output_norm")
	matrix("output", llamaWidth, llamaTokens)
	for i := range llamaBlocks {
		block := fmt.Sprintf("blk.%d.", i)
		norm(block + "attn_norm")
		norm(block + "ffn_norm")
		for _, name := range []string{"attn_q", "attn_k", "attn_v", "attn_output"} {
			matrix(block+name, llamaWidth, llamaWidth)
		}
		matrix(block+"ffn_gate", llamaWidth, llamaHidden)
		matrix(block+"ffn_up", llamaWidth, llamaHidden)
		matrix(block+"ffn_down", llamaHidden, llamaWidth)
	}
	return ggufFile(llamaMetadata(), &tensors, &data)
}

// tinyLoRA returns an adapter for tinyLlama.
func tinyLoRA() []byte {
	const rank, float32Type = 8, uint32(0)
	var meta, tensors, data ggufSection
	meta.add("general.architecture", ggufString, "llama")
	meta.add("general.type", ggufString, "adapter")
	meta.add("adapter.type", ggufString, "lora")
	meta.add("adapter.lora.alpha", ggufFloat32, float32(rank))
	random := rand.New(rand.NewPCG(3, 4))
	for i, shape := range [][]uint64{{llamaWidth, rank}, {rank, llamaWidth}} {
		tensors.add(fmt.Sprintf("blk.0.attn_v.weight.lora_%c", 'a'+i), uint32(2), shape, float32Type, uint64(data.Len()))
		for range rank * llamaWidth {
			data.add(float32(0.2 * random.NormFloat64()))
		}
	}
	return ggufFile(&meta, &tensors, &data)
}

func ggufFile(meta, tensors, data *ggufSection) []byte {
	const version, alignment = uint32(3), 32
	var file ggufSection
	file.add([]byte("GGUF"), version, tensors.entries, meta.entries, meta.Bytes(), tensors.Bytes())
	file.add(make([]byte, -file.Len()&(alignment-1)), data.Bytes())
	return file.Bytes()
}

func llamaMetadata() *ggufSection {
	var meta, tokens ggufSection
	meta.add("general.architecture", ggufString, "llama")
	meta.add("llama.context_length", ggufUint32, uint32(256))
	meta.add("llama.embedding_length", ggufUint32, uint32(llamaWidth))
	meta.add("llama.feed_forward_length", ggufUint32, uint32(llamaHidden))
	meta.add("llama.block_count", ggufUint32, uint32(llamaBlocks))
	meta.add("llama.attention.head_count", ggufUint32, uint32(llamaHeads))
	meta.add("llama.attention.layer_norm_rms_epsilon", ggufFloat32, float32(1e-5))

	const word, unknown, control, oneByte = 1, 2, 3, 6
	tokens.add("<unk>", "<s>", "</s>")
	kinds := []int32{unknown, control, control}
	for i := range 256 {
		tokens.add(fmt.Sprintf("<0x%02X>", i))
		kinds = append(kinds, oneByte)
	}
	for i := range llamaTokens - firstWord {
		tokens.add(fmt.Sprintf("▁w%d", i))
		kinds = append(kinds, word)
	}
	meta.add("tokenizer.ggml.model", ggufString, "llama")
	meta.add("tokenizer.ggml.tokens", ggufArray, ggufString, uint64(llamaTokens), tokens.Bytes())
	meta.add("tokenizer.ggml.token_type", ggufArray, ggufInt32, uint64(llamaTokens), kinds)
	return &meta
}
