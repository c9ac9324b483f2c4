package modeluse

import (
	"path"
	"regexp"
	"slices"
	"strings"
)

// ServedNameFlag sets the name in vLLM's metrics. Without it, an offline vLLM has the path of the
// snapshot there, and autoscalers that select by the name find nothing.
const ServedNameFlag = "--served-model-name"

const vllmModule = "vllm.entrypoints.openai.api_server"

var (
	vllmCommand = regexp.MustCompile(`\bvllm\s+serve\b|` + regexp.QuoteMeta(vllmModule))
	// vllmImage matches the images whose entry point is known to be the server alone. It is "vllm serve" in vLLM's
	// docker/Dockerfile, and was vllmModule in earlier releases.
	vllmImage  = regexp.MustCompile(`(^|/)vllm/vllm-openai(-\w+)?([:@]|$)`)
	servedName = regexp.MustCompile(`--served\b|--served_`) // the parser takes abbreviations
	// rayCommand matches the commands that KubeRay writes. They often run in vLLM's image.
	rayCommand = regexp.MustCompile(`\bray +(start|health-check)\b`)
	// hiddenModel matches a command whose model is in a file or in an unknown variable.
	hiddenModel = regexp.MustCompile(`(\bserve|--model)[\s="']+\$|--config[\s=]`)
)

// keepServedName gives an offline vLLM the name that it has without the annotation.
func (p *program) keepServedName() {
	if p.hasServedName() || !p.isOffline() {
		return
	}
	if word := p.plainModel(); word != "" {
		if name := p.expand(word); p.lists(name) || strings.Contains(name, "$(") {
			p.Args = append(p.Args, ServedNameFlag, word)
		}
		return
	}
	if !p.mayRunVLLM() {
		return
	}
	name := "NAME"
	if i := slices.IndexFunc(p.words, p.lists); i >= 0 {
		name = p.words[i]
	} else if !hiddenModel.MatchString(p.line) {
		return
	}
	p.warn("runs vLLM offline, whose metrics then have a path instead of the model's name: add %s %s",
		ServedNameFlag, name)
}

func (p *program) hasServedName() bool {
	// p.text lacks the end of a very long command.
	return slices.ContainsFunc(slices.Concat(p.Command, p.Args, []string{p.text}), servedName.MatchString)
}

// losesServedName reports whether vLLM is sure to load a listed model by its name, and admission cannot add the flag.
func (p *program) losesServedName() bool {
	runsServer := vllmCommand.MatchString(p.line) || p.vllmArguments() != nil
	loadsListed := func(o engineOptions) bool { return p.lists(o.model()) }
	return runsServer && !p.hasServedName() && p.plainModel() == "" && slices.ContainsFunc(p.engineCalls(), loadsListed)
}

// mayRunVLLM leaves out Dynamo, which sets the name by itself.
func (p *program) mayRunVLLM() bool {
	doesOtherWork := clientCall.MatchString(p.line) || rayCommand.MatchString(p.line) ||
		strings.Contains(p.line, "dynamo")
	byImage := strings.Contains(p.Image, "vllm") && !doesOtherWork
	return byImage || vllmCommand.MatchString(p.line)
}

func (p *program) mayRunSGLang() bool { return strings.Contains(p.Image+" "+p.line, "sglang") }

// plainModel returns the argument that names vLLM's model. It returns "" unless admission sees all
// options of the server: an added flag would overrule a name in a file.
func (p *program) plainModel() (model string) {
	args := p.vllmArguments()
	for i, arg := range args {
		flag, value, hasValue := strings.Cut(arg, "=")
		mayBeFlag := i > 0 && strings.HasPrefix(p.expand(arg), "$") && !strings.HasPrefix(args[i-1], "-")
		switch {
		case flag == "--config" || flag == "--" || mayBeFlag:
			return ""
		case flag == "--model" && hasValue:
			model = value
		case i > 0 && args[i-1] == "--model":
			model = arg
		}
	}
	if len(args) > 0 && !strings.HasPrefix(args[0], "-") {
		return args[0]
	}
	return model
}

// vllmArguments returns the arguments of vLLM's server, if the container runs it directly.
func (p *program) vllmArguments() []string {
	argv := slices.Concat(p.Command, p.Args)
	switch {
	case len(argv) > 2 && path.Base(argv[0]) == "vllm" && argv[1] == "serve":
		return argv[2:]
	case len(argv) > 3 && argv[1] == "-m" && argv[2] == vllmModule:
		return argv[3:]
	case len(p.Command) == 0 && vllmImage.MatchString(p.Image):
		return argv
	}
	return nil
}
