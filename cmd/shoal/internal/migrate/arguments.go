package migrate

import (
	"regexp"
	"slices"
	"strings"
)

// grammar lists the options of a program, each list separated by spaces. Underscores count as dashes.
type grammar struct {
	// switches have no value, values have one, and lists have all words up to the next option.
	switches, values, lists string
}

// arguments are the parsed arguments of a program.
type arguments struct {
	options [][2]string // names and values, in their order
	rest    []string
}

// all returns the values of options.
func (a arguments) all(names ...string) (values []string) {
	for _, o := range a.options {
		if slices.Contains(names, o[0]) {
			values = append(values, o[1])
		}
	}
	return values
}

func (a arguments) has(names ...string) bool { return len(a.all(names...)) > 0 }

// last returns the value of an option that counts, or "".
func (a arguments) last(names ...string) string {
	values := a.all(names...)
	if len(values) == 0 {
		return ""
	}
	return values[len(values)-1]
}

// parse refuses options that the grammar lacks: they could change which files are downloaded.
func (g grammar) parse(words []word) (a arguments, err error) {
	in := func(list, name string) bool { return slices.Contains(strings.Fields(list), name) }
	var texts []string
	for _, w := range slices.Backward(words) {
		texts = append(texts, w.text) // a stack
	}
	pop := func() (text string) {
		text, texts = texts[len(texts)-1], texts[:len(texts)-1]
		return text
	}
	for len(texts) > 0 {
		text := pop()
		if !strings.HasPrefix(text, "-") || text == "-" {
			a.rest = append(a.rest, text)
			continue
		}
		name, value, hasValue := strings.Cut(text, "=")
		if name = strings.ReplaceAll(name, "_", "-"); text[1] != '-' && !in(g.switches+" "+g.values, name) {
			name, value, hasValue = text[:2], text[2:], len(text) > 2 // such as -fsSL or -O-
			if hasValue && in(g.switches, name) {
				texts = append(texts, "-"+value)
			}
		}
		switch {
		case in(g.switches, name):
		case !in(g.values+" "+g.lists, name):
			return a, unclearf("the option %s is not known", quotable(name))
		case !hasValue && len(texts) == 0:
			return a, unclearf("the option %s has no value", name)
		case !hasValue:
			value = pop()
		}
		a.options = append(a.options, [2]string{name, value})
		for in(g.lists, name) && !hasValue && len(texts) > 0 && !strings.HasPrefix(texts[len(texts)-1], "-") {
			a.options = append(a.options, [2]string{name, pop()})
		}
	}
	return a, nil
}

var isPlainName = regexp.MustCompile(`^[\w.-]{1,40}$`).MatchString

// quotable returns the name of a program or an option for a note.
func quotable(name string) string {
	if !isPlainName(name) {
		return "with a computed name"
	}
	return name
}
