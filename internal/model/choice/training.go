package choice

import (
	"cmp"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/shoal-project/shoal/internal/model"
)

// This file finds the files that only serve to continue a training run. The names are those of transformers/trainer.py,
// accelerate/checkpointing.py, accelerate/utils/fsdp_utils.py and deepspeed/checkpoint/constants.py.

var (
	// trainerState matches the state of optimizers, schedules and random numbers. It never holds the only weights.
	trainerState = regexp.MustCompile(`^(rank\d+-of-\d+-)?optimizer([_.-].*)?\.(pth?|bin|safetensors)$|` +
		`^scheduler(_\d+)?\.(pt|bin)$|^rng_state(_\d+)?\.pth$|^random_states_\d+\.pkl$`)
	optimizerFolder = regexp.MustCompile(`^optimizer_\d+$`)
	// earlierWeights matches the files and folders in which Trainer, FSDP and DeepSpeed keep the weights during a run.
	earlierWeights = regexp.MustCompile(`^(checkpoint-\d+|last-checkpoint|global_step\d+|pytorch_model_fsdp_\d+)/$|` +
		`^pytorch_model_fsdp(_\d+)?(_rank\d+)?\.bin$`)
	// finalWeights matches the sets that a run saves for programs to load.
	finalWeights = regexp.MustCompile(`(^|/)(model|(diffusion_)?pytorch_model|adapter_model|pytorch_lora_weights)\.(safetensors|bin)$`)
	digits       = regexp.MustCompile(`\d+`)
)

// The endings of DeepSpeed's files. With ZeRO, those of the optimizer also hold the weights.
const zeroOptimizer, zeroModel = "_optim_states.pt", "_model_states.pt"

// trainingRun is what the folders of a model show of its training.
type trainingRun struct {
	// withFinal have weights that programs load, and withZeRO the optimizer of DeepSpeed.
	withFinal, withZeRO map[string]bool
}

func (v *inventory) trainingRun() trainingRun {
	run := trainingRun{map[string]bool{}, map[string]bool{}}
	for _, f := range v.Files {
		if isWeights(f.Path) && finalWeights.MatchString(setName(f.Path)) {
			run.withFinal[path.Dir(f.Path)] = true
		}
		if strings.HasSuffix(f.Path, zeroOptimizer) {
			run.withZeRO[path.Dir(f.Path)] = true
		}
	}
	if v.sizes[pipelineList] > 0 && len(run.withFinal) > 0 {
		run.withFinal["."] = true
	}
	return run
}

// stateOf returns the outermost folder of a file that only training needs, with a slash at its end, or the file itself.
// It is "" if a program may need the file. Checkpoints count only if final weights lie beside or above them.
func (run trainingRun) stateOf(file string) string {
	isReplaced, dir := false, ""
	for name := range strings.SplitAfterSeq(file, "/") {
		isReplaced = isReplaced || run.withFinal[path.Clean(dir)]
		// Some models are published as mp_rank_00_model_states.pt, without an optimizer.
		isZeRO := run.withZeRO[path.Clean(dir)] && (strings.HasSuffix(name, zeroOptimizer) || strings.HasSuffix(name, zeroModel))
		folder, isFolder := strings.CutSuffix(name, "/")
		switch dir += name; {
		case isReplaced && (isZeRO || earlierWeights.MatchString(name)):
			return dir
		case isFolder && optimizerFolder.MatchString(folder), !isFolder && trainerState.MatchString(name):
			return dir
		}
	}
	return ""
}

// warnOfTraining returns a warning if the state of a training run takes much of the model's room.
func (v *inventory) warnOfTraining() []string {
	if !v.canAdviseExcludes() {
		return nil
	}
	run := v.trainingRun()
	var state []model.File
	var needed []string
	for _, f := range v.Files {
		if run.stateOf(f.Path) != "" && !v.isNamedInFull(f.Path) {
			state = append(state, f)
		} else {
			needed = append(needed, f.Path)
		}
	}
	if len(needed) == 0 || !isWorthSaving(bytesOf(state), bytesOf(v.Files)) {
		return nil
	}
	slices.SortFunc(state, func(a, b model.File) int { return cmp.Or(cmp.Compare(b.Size, a.Size), strings.Compare(a.Path, b.Path)) })
	var largestFirst []string
	for _, f := range state {
		largestFirst = append(largestFirst, f.Path)
	}
	excludes := findExcludes(largestFirst, needed, func(file string) []string { return statePatterns(run.stateOf(file)) })
	text := "only a training run reads " + sizeText(state) + ": " + Names(largestFirst)
	if len(excludes.Exclude) == 0 {
		return []string{text}
	}
	return []string{withRemedy(text, AddSmaller, listOption("exclude", v.globs.Exclude, excludes.Exclude))}
}

// statePatterns returns patterns for a result of stateOf, the widest first.
func statePatterns(state string) []string {
	name := asPattern(path.Base(state))
	if strings.HasSuffix(state, "/") {
		name += "/"
	}
	return []string{digits.ReplaceAllString(name, "*"), name, asPattern(state)}
}
