package migrate

import (
	"context"
	"path"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

var (
	// isPlainWord matches texts that a shell leaves as they are.
	isPlainWord = regexp.MustCompile(`^[\w./:-]+$`).MatchString
	// splitGGUF matches the number of a part of a GGUF model.
	splitGGUF = regexp.MustCompile(`-\d{5}-of-(\d{5}\.gguf)$`)
)

// served is the model in the arguments of vLLM or SGLang.
type served struct {
	call
	args []word
	// at is the word that has the model, after prefix.
	at            word
	prefix, model string
}

// servedModel returns the model that a container serves, or nil if it runs no known server.
func (m *migration) servedModel(ctx context.Context, c *corev1.Container) (*served, error) {
	calls, err := m.calls(ctx, c)
	var found []*served
	for _, call := range calls {
		if args, ok := serverArguments(call.words); ok {
			found = append(found, &served{call: call, args: args})
		}
	}
	switch {
	case len(found) == 0:
		return nil, err
	case len(found) > 1:
		return nil, unclear("its script starts several servers")
	}
	s := found[0]
	if s.at, s.prefix, s.model = optionValue(s.args, "--model", "--model-path"); s.model != "" {
		return s, nil
	}
	if len(s.args) == 0 || strings.HasPrefix(s.args[0].text, "-") {
		return nil, unclear("its arguments name no model")
	}
	s.at, s.model = s.args[0], s.args[0].text
	return s, nil
}

// serverArguments returns the arguments of vLLM or SGLang, if the words start one of them.
func serverArguments(words []word) ([]word, bool) {
	for i := 1; i < len(words); i++ {
		before, text := path.Base(words[i-1].text), words[i].text
		isModule := strings.HasPrefix(text, "vllm.entrypoints.") || text == "sglang.launch_server"
		if before == "-m" && isModule || text == "serve" && (before == "vllm" || before == "sglang") {
			if args, ok := serverArguments(words[i+1:]); ok { // the image has no entrypoint, and args have the command
				return args, true
			}
			return words[i+1:], words[0].text != "echo"
		}
	}
	return nil, false
}

// optionValue returns the value of an option, and the word in which it follows prefix.
func optionValue(args []word, names ...string) (at word, prefix, value string) {
	for i, w := range args {
		switch name, after, isJoined := strings.Cut(w.text, "="); {
		case !slices.Contains(names, strings.ReplaceAll(name, "_", "-")):
		case isJoined:
			at, prefix, value = w, name+"=", after
		case i+1 < len(args):
			at, prefix, value = args[i+1], "", args[i+1].text
		}
	}
	return at, prefix, value
}

// replaceServedModels gives each server its model by a claim.
func (m *migration) replaceServedModels(ctx context.Context) error {
	for i := range m.pod.Containers {
		c := &m.pod.Containers[i]
		s, err := m.servedModel(ctx, c)
		if s != nil {
			m.hasServer, err = true, m.replaceServed(ctx, c, s)
		}
		if err := m.noteIfUnclear("the container "+c.Name, err); err != nil {
			return err
		}
	}
	return nil
}

func (m *migration) replaceServed(ctx context.Context, c *corev1.Container, s *served) error {
	_, isInVolume := placeOf(c, s.resolve(s.model))
	if isInVolume || path.IsAbs(s.model) || strings.HasPrefix(s.model, ".") {
		return m.replaceServedPath(ctx, c, s.resolve(s.model))
	}
	if m.hasHubCache(c, s) {
		return nil
	}
	if strings.Contains(s.model, unknown) {
		return unclear("its model comes from a Secret, or is set when the container runs")
	}
	_, _, revision := optionValue(s.args, "--revision")
	onModelScope := slices.Contains([]string{"true", "1"}, strings.ToLower(s.vars.first("VLLM_USE_MODELSCOPE", "SGLANG_USE_MODELSCOPE")))
	from := hubOrigin(onModelScope, s.model, revision, s.vars)
	if strings.Contains(s.model, "://") {
		var err error
		if from, err = parseOrigin(s.model, s.vars); err != nil {
			return err
		}
	}
	if !isPlainWord(s.model) {
		return unclear("its model is neither OWNER/NAME nor a path")
	}
	from = m.withOptions(from)
	from.secret = m.findSecret(c, from)
	added, err := m.addModel(ctx, from, "")
	if err != nil {
		return err
	}
	// A path works for every source and revision, and lets the server download other things, such as a tokenizer.
	mount := added.mount("")
	mount.MountPath = "/shoal/" + added.object.Name
	words := []string{s.prefix + mount.MountPath}
	if !hasOption(s.args, "--served-model-name") {
		words = append(words, "--served-model-name="+s.model)
	}
	replace(c, s.at, words...)
	c.VolumeMounts = append(c.VolumeMounts, mount)
	m.note("the container %s reads %s from the claim %s, and clients keep the model's name", c.Name, s.model, added.object.Name)
	return nil
}

// hasHubCache reports whether the server already finds its model in a claim that looks like a cache of Hugging Face.
func (m *migration) hasHubCache(c *corev1.Container, s *served) bool {
	return s.vars["HF_HUB_OFFLINE"] != "" && slices.ContainsFunc(c.VolumeMounts, func(v corev1.VolumeMount) bool { return m.isShoalVolume(v.Name) })
}

// replaceServedPath replaces the folder of a volume from which a server reads its model.
func (m *migration) replaceServedPath(ctx context.Context, c *corev1.Container, name string) error {
	var files []string
	if path.Ext(name) == ".gguf" {
		files, name = []string{splitGGUF.ReplaceAllString(path.Base(name), "-*-of-$1")}, path.Dir(name)
	}
	p, ok := placeOf(c, name)
	switch {
	case !ok || strings.Contains(name, unknown):
		return unclear("the path of its model is not known to be in a volume")
	case m.isShoalVolume(p.volume):
		return nil
	}
	return m.replacePlace(ctx, p, files)
}
