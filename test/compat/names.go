package main

import (
	"slices"
	"strings"
)

// name is one thing that a release offers, with the parts that it must keep. As text:
//
//	flag shoal apply --file: -f takes-value
//	metric shoal_peer_models: state
//	json: digest layers size
//
// A JSON object has no subject. It is known by its keys, so its Go type may move or be renamed.
type name struct {
	subject string
	parts   []string
}

func (n name) String() string {
	if len(n.parts) == 0 {
		return n.subject
	}
	return n.subject + ": " + strings.Join(n.parts, " ")
}

type names []name

func (all *names) add(subject string, parts ...string) {
	*all = append(*all, name{subject, slices.Compact(slices.Sorted(slices.Values(parts)))})
}

// String returns the names in sorted lines.
func (all names) String() string {
	var text []string
	for _, n := range all {
		text = append(text, n.String()+"\n")
	}
	slices.Sort(text)
	return strings.Join(slices.Compact(text), "")
}

func parseNames(text string) (all names) {
	for _, line := range lines(text) {
		subject, parts, _ := strings.Cut(line, ": ")
		all.add(subject, strings.Fields(parts)...)
	}
	return all
}

// lacks returns the promised names for which there is none with the same subject and all their parts.
func (all names) lacks(promised names) (missing []string) {
	for _, p := range promised {
		keeps := func(n name) bool {
			isGone := func(part string) bool { return !slices.Contains(n.parts, part) }
			return n.subject == p.subject && !slices.ContainsFunc(p.parts, isGone)
		}
		if !slices.ContainsFunc(all, keeps) {
			missing = append(missing, p.String())
		}
	}
	return missing
}
