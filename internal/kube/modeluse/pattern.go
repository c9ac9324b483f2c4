package modeluse

import "strings"

// MatchedBy reports whether a pattern allows m. Without "@", it allows all revisions of a model on a model hub.
func (m Model) MatchedBy(pattern string) bool {
	if !m.Kind.IsModelHub() {
		at := m.Address()
		return Matches(origin(pattern), origin(at)) && (Matches(pattern, at) || Matches(pattern, at+"/"))
	}
	name, revision, pinned := strings.Cut(pattern, "@")
	if pinned && !Matches(revision, m.RevisionOrDefault()) {
		return false
	}
	m.Revision = ""
	return Matches(strings.ToLower(name), strings.ToLower(m.Address())) // as the model hubs compare names
}

// origin returns an address without its path. It has to match by itself: *.example must not allow evil/a.example.
func origin(address string) string {
	parts := strings.SplitN(address, "/", 4)
	return strings.Join(parts[:min(len(parts), 3)], "/")
}

// Matches reports whether text is pattern, with any characters in place of each "*".
func Matches(pattern, text string) bool {
	parts := strings.Split(pattern, "*")
	text, ok := strings.CutPrefix(text, parts[0])
	if !ok || len(parts) == 1 {
		return ok && text == ""
	}
	for _, part := range parts[1 : len(parts)-1] {
		if _, text, ok = strings.Cut(text, part); !ok {
			return false
		}
	}
	return strings.HasSuffix(text, parts[len(parts)-1])
}
