package modeluse

import (
	"path"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// program is what a Pod's spec tells about the program of a container. Admission sees neither the
// image's entry point nor files, so a guess leads only to a warning or to the sidecar. No warning quotes a command,
// which may contain a token.
type program struct {
	*container

	// models are those that the container gets.
	models []Model
	// values are the variables that admission can read.
	values map[string]string
	// line has the command, the arguments and the postStart hook, with the values of variables.
	line string
	// text also has the container's own variables, and words are the names and paths in it.
	text  string
	words []string
}

// checkPrograms looks for programs that will not use their models as the user expects. The Pod has
// its mounts and variables.
func checkPrograms(spec *corev1.PodSpec, models []Model) (warnings []string) {
	for _, p := range programsOf(spec, models) {
		for _, m := range p.models {
			p.checkSpelling(m)
		}
		if !p.checkOwnStore() && !p.checkOfflineDownloader() {
			for _, m := range models {
				p.checkSecondDownload(m)
			}
		}
		p.keepServedName()
		warnings = append(warnings, p.warnings...)
	}
	return warnings
}

func programsOf(spec *corev1.PodSpec, models []Model) (all []*program) {
	for _, c := range containersOf(spec) {
		if !c.isExempt() {
			all = append(all, programOf(c, models))
		}
	}
	return all
}

var (
	nameInText = regexp.MustCompile(`[\w./-]+`)
	reference  = regexp.MustCompile(`\$(\(\w+\)|\{\w+\}|\w+)`) // for Kubernetes or for a shell
)

// Limits of what is read. They keep an admission far below its timeout.
const maxText, maxValue = 64 << 10, 512

func programOf(c *container, all []Model) *program {
	p := &program{container: c, values: map[string]string{}}
	p.models = slices.DeleteFunc(slices.Clone(all), func(m Model) bool { return !m.isFor(c.Name) })
	var own []string
	for _, v := range c.Env {
		delete(p.values, v.Name)
		if value := p.expand(v.Value); v.ValueFrom == nil && len(value) <= maxValue {
			p.values[v.Name] = value
		}
		if !slices.ContainsFunc(p.models, func(m Model) bool { return m.Variable == v.Name }) {
			own = append(own, v.Value)
		}
	}
	parts := slices.Concat(c.Command, c.Args)
	if l := c.Lifecycle; l != nil && l.PostStart != nil && l.PostStart.Exec != nil {
		parts = append(parts, l.PostStart.Exec.Command...)
	}
	p.line = p.expand(strings.ReplaceAll(strings.Join(parts, " "), "\\\n", " "))
	p.text = p.line + " " + p.expand(strings.Join(own, " "))
	p.words = nameInText.FindAllString(p.text, -1)
	return p
}

// expand replaces the references to variables whose values are known.
func (p *program) expand(text string) string { return p.replace(reference, text) }

func (p *program) replace(references *regexp.Regexp, text string) string {
	text, room := text[:min(len(text), maxText)], maxText
	return references.ReplaceAllStringFunc(text, func(ref string) string {
		value, known := p.values[strings.Trim(ref, "$(){}")]
		if room -= len(value); !known || room < 0 {
			return ref
		}
		return value
	})
}

// isOffline reports whether the annotation keeps the program from asking a model hub.
func (p *program) isOffline() bool {
	onHub := func(m Model) bool { return m.Kind.IsModelHub() }
	return slices.ContainsFunc(p.models, onHub) && !p.setsOnline()
}

// goesOffline is isOffline for a Pod that does not have its variables yet.
func (p *program) goesOffline() bool {
	return p.isOffline() && !slices.ContainsFunc(p.models, func(m Model) bool { return m.Online })
}

// listsInAnyCase is lists without regard to the letter case. checkSpelling reports another one.
func (p *program) listsInAnyCase(name string) bool {
	return slices.ContainsFunc(p.models, func(m Model) bool { return m.Kind.IsModelHub() && strings.EqualFold(m.Name, name) })
}

// lists reports whether the container gets the repository with this name.
func (p *program) lists(name string) bool {
	return slices.ContainsFunc(p.models, func(m Model) bool { return m.Kind.IsModelHub() && m.Name == name })
}

// namesFolder reports whether the program is told a folder that shows m, or a file in it.
func (p *program) namesFolder(m Model) bool {
	claim := m.ClaimName()
	return slices.Contains(p.words, m.Variable) || slices.ContainsFunc(p.words, func(word string) bool {
		return path.IsAbs(word) && p.mountAround(path.Clean(word)).Name == claim
	})
}

// checkSpelling warns if a container names a model in a way that its client does not find in the cache.
func (p *program) checkSpelling(m Model) {
	if !m.Kind.IsModelHub() {
		return
	}
	i := slices.IndexFunc(p.words, func(word string) bool { return strings.EqualFold(word, m.Name) })
	if i >= 0 && !slices.Contains(p.words, m.Name) && !p.namesFolder(m) {
		p.warn("names %s, but only %s is in its cache: use the same letter case", p.words[i], m.Name)
	}
}
