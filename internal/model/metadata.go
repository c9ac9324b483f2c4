package model

import (
	"strconv"
	"strings"
)

// Metadata is what the files of a model say about it. Each field is empty if they do not say it.
type Metadata struct {
	// Architecture is the class of the model, such as Qwen3ForCausalLM. Family is its type, such as qwen3.
	Architecture string `json:"architecture,omitempty"`
	Family       string `json:"family,omitempty"`
	// Parameters is the number of weights.
	Parameters int64 `json:"parameters,omitempty"`
	// Precision lists the types of the weights, separated by commas, such as "float8_e4m3,bfloat16".
	Precision string `json:"precision,omitempty"`
	// Quantization is a method such as awq, or a type of GGUF such as Q4_K.
	Quantization string `json:"quantization,omitempty"`
	// Licenses are SPDX expressions.
	Licenses []string `json:"licenses,omitempty"`
}

// ParamSize returns the number of parameters as the ModelPack spec writes it, such as 8.2B, or "" if it is not known.
func (m Metadata) ParamSize() string {
	if m.Parameters <= 0 {
		return ""
	}
	count, prefixes := max(float64(m.Parameters)/1000, 0.1), "KMBTQ"
	for count >= 999.95 && len(prefixes) > 1 {
		count, prefixes = count/1000, prefixes[1:]
	}
	return strings.TrimSuffix(strconv.FormatFloat(count, 'f', 1, 64), ".0") + prefixes[:1]
}
