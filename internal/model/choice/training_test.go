package choice_test

import (
	"slices"
	"strings"
	"testing"
)

func TestStateOfTraining(t *testing.T) {
	const (
		final = "config.json model.safetensors "
		zero  = "global_step5/bf16_zero_pp_rank_{1..8}_mp_rank_00_optim_states.pt global_step5/mp_rank_00_model_states.pt"
	)
	for name, tc := range map[string]struct{ files, words, want string }{
		"Trainer": {
			final + "optimizer.pt:2000 scheduler.pt rng_state_{1..2}.pth training_args.bin trainer_state.json", "weights=one",
			"optimizer.pt,rng_state_*.pth,scheduler.pt",
		},
		"an adapter":     {"adapter_model.safetensors optimizer.pt:2000", "", "optimizer.pt"},
		"accelerate":     {final + "optimizer.bin:900 optimizer_1.bin:900 random_states_0.pkl", "", "optimizer.bin,optimizer_*.bin,random_states_*.pkl"},
		"XLA":            {final + "rank0-of-2-optimizer.pt rank1-of-2-optimizer.pt", "", "rank*-of-*-optimizer.pt"},
		"FSDP":           {final + "pytorch_model_fsdp.bin optimizer.bin:2000", "", "optimizer.bin,pytorch_model_fsdp.bin"},
		"FSDP in shards": {final + "pytorch_model_fsdp_0/__0_0.distcp:900 optimizer_0/__0_0.distcp:900", "", "optimizer_*/,pytorch_model_fsdp_*/"},
		"DeepSpeed":      {final + zero, "", "global_step*/"},
		"DeepSpeed with another tag": {
			final + "last/zero_pp_rank_0_mp_rank_00_optim_states.pt last/mp_rank_00_model_states.pt", "",
			"mp_rank_*_model_states.pt,zero_pp_rank_*_mp_rank_*_optim_states.pt",
		},
		"earlier checkpoints":   {final + "checkpoint-5/model.safetensors checkpoint-5/config.json checkpoint-9/optimizer.pt", "", "checkpoint-*/"},
		"those of a pipeline":   {"model_index.json:5 unet/diffusion_pytorch_model.bin checkpoint-5/unet/diffusion_pytorch_model.bin", "", "checkpoint-*/"},
		"a folder that is kept": {final + "checkpoint-5/model.safetensors checkpoint-best/model.safetensors", "", "checkpoint-5/"},

		"only checkpoints":       {"checkpoint-5/model.safetensors checkpoint-5/optimizer.pt:2000", "", "optimizer.pt"},
		"only FSDP has weights":  {"config.json pytorch_model_fsdp.bin optimizer.bin:2000", "", "optimizer.bin"},
		"only ZeRO has weights":  {"config.json " + zero, "", ""},
		"weights in that format": {final + "transformer/mp_rank_00_model_states.pt", "", ""},
		"too little":             {final + "scheduler.pt:5 rng_state.pth:5", "", ""},
		"other files":            {final + "optimizer_model.onnx optimizer.py:900 scaler.pt:900 scheduler/scheduler_config.json:900", "exclude=*.onnx", ""},
		"asked for":              {final + "optimizer.pt:2000", "include=*,optimizer.pt", ""},
		"signed":                 {final + "optimizer.pt:2000 model.sig", "", ""},
	} {
		r, _ := listOf(tc.files)
		isOfTraining := func(text string) bool { return strings.HasPrefix(text, "only a training run reads ") }
		advice, got := r.pack(t, tc.words).advice, ""
		if i := slices.IndexFunc(advice, isOfTraining); i >= 0 {
			_, patterns, _ := strings.Cut(advice[i], save+"exclude=")
			got = patterns
			if after := r.pack(t, tc.words+" exclude="+patterns).advice; len(after) > 0 {
				t.Errorf("%s: after the remedy: %q", name, after)
			}
		}
		if got != tc.want {
			t.Errorf("%s: %q", name, advice)
		}
	}
}
