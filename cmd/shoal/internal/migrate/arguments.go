package migrate

import (
	"fmt"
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
	values := append([]string{""}, a.all(names...)...)
	return values[len(values)-1]
}

// parse refuses options that the grammar lacks: they could change which files are downloaded.
func (g grammar) parse(words []word) (a arguments, err error) {
	texts := texts(words)
	pop := func() (text string) {
		text, texts = texts[0], texts[1:]
		return text
	}
	for len(texts) > 0 {
		text := pop()
		if !strings.HasPrefix(text, "-") || text == "-" {
			a.rest = append(a.rest, text)
			continue
		}
		name, value, hasValue := strings.Cut(text, "=")
		if name = strings.ReplaceAll(name, "_", "-"); text[1] != '-' && !oneOf(name, g.switches+" "+g.values) {
			name, value, hasValue = text[:2], text[2:], len(text) > 2 // such as -fsSL or -O-
			if hasValue && oneOf(name, g.switches) {
				texts = slices.Insert(texts, 0, "-"+value)
			}
		}
		switch {
		case oneOf(name, g.switches):
		case !oneOf(name, g.values+" "+g.lists):
			return a, fmt.Errorf("the option %s is not known", quotable(name))
		case !hasValue && len(texts) == 0:
			return a, fmt.Errorf("the option %s has no value", name)
		case !hasValue:
			value = pop()
		}
		a.options = append(a.options, [2]string{name, value})
		for oneOf(name, g.lists) && !hasValue && len(texts) > 0 && !strings.HasPrefix(texts[0], "-") {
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
