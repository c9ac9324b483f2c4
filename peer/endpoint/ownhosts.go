package endpoint

import (
	"path/filepath"
	"slices"
	"strings"

	"github.com/pelletier/go-toml/v2/unstable"
)

// This file finds Shoal's host without the comments of its block. Other programs copy hosts from one hosts.toml to
// another, in their own format: Spegel does so with prependExisting. containerd fails all pulls once the keys of such a
// copy are gone.

// removeShoal returns `text` without Shoal's block, and without all hosts that name Shoal's keys. `alone` means that the
// file was created for the block.
func (h Hosts) removeShoal(text string) (rest string, alone bool, err error) {
	rest, alone, err = removeBlock(text)
	statements, isTOML := splitTOML(rest)
	if !isTOML { // containerd ignores such a file
		return rest, alone, err
	}
	own := map[string]bool{} // by address
	for _, s := range statements {
		s.eachString(func(key []string, value string) {
			if isHostKey(key) && h.isOwnKey(value) {
				own[key[1]] = true
			}
		})
	}
	if err != nil && len(own) == 0 {
		return rest, alone, err
	}
	without := withoutHosts(rest, statements, own)
	if without != rest && strings.TrimSpace(without) == "" { // containerd reads certificates only next to an empty file
		without = ""
	}
	return without, alone || strings.Contains(rest, strings.TrimSpace(blockAlone)), nil
}

// isOwnKey reports whether a path leads to an identity. That may be in another folder of registry hosts.
func (h Hosts) isOwnKey(path string) bool {
	path = "/" + strings.TrimPrefix(filepath.Clean(path), "/")
	_, below, _ := strings.Cut(path, "/"+identityFolder+"/")
	return isIdentity(below) || strings.HasPrefix(path, h.IdentityDir()+"/")
}

func isHostKey(key []string) bool { return len(key) >= 2 && key[0] == "host" }

// withoutHosts returns text without the statements of some hosts, and without Shoal's comments. All other bytes stay.
func withoutHosts(text string, statements []statement, addresses map[string]bool) string {
	isOfHosts := func(s statement) bool { return isHostKey(s.key) && addresses[s.key[1]] }
	var out strings.Builder
	done := 0
	for _, s := range statements {
		switch isMarker := strings.HasPrefix(text[s.begin:], commentPrefix); {
		case isMarker, isOfHosts(s):
			out.WriteString(text[done : strings.LastIndex(text[:s.begin], "\n")+1])
			_, behind, _ := strings.Cut(text[s.end:], "\n")
			done = len(text) - len(behind)
		case slices.ContainsFunc(s.members, isOfHosts): // host = { ... }
			var kept []string
			for _, member := range s.members {
				if !isOfHosts(member) {
					kept = append(kept, text[member.begin:member.end])
				}
			}
			out.WriteString(text[done:s.begin] + "host = { " + strings.Join(kept, ", ") + " }")
			done = s.end
		}
	}
	return out.String() + text[done:]
}

// statement is a comment, the header of a table, or a key with its value.
type statement struct {
	key        []string    // from the top of the file; nil for a comment
	begin, end int         // offsets in the text; for a header, those of its key
	values     []string    // the strings in its value, also in arrays
	members    []statement // of an inline table
}

func (s statement) eachString(visit func(key []string, value string)) {
	for _, value := range s.values {
		visit(s.key, value)
	}
	for _, member := range s.members {
		member.eachString(visit)
	}
}

// splitTOML returns the statements of a text in order. It checks only the syntax, so a host may appear twice.
func splitTOML(text string) (all []statement, ok bool) {
	parser := unstable.Parser{KeepComments: true}
	parser.Reset([]byte(text))
	var table []string
	for parser.NextExpression() {
		switch node := parser.Expression(); node.Kind {
		case unstable.Table, unstable.ArrayTable:
			header := keyStatement(nil, node)
			all, table = append(all, header), header.key
		case unstable.KeyValue:
			all = append(all, valueStatement(table, node))
		default:
			all = append(all, statement{begin: int(node.Raw.Offset), end: int(node.Raw.Offset + node.Raw.Length)})
		}
	}
	return all, parser.Error() == nil
}

// keyStatement returns a statement for only the key of a node, which is in a table.
func keyStatement(table []string, node *unstable.Node) statement {
	s := statement{key: slices.Clone(table)}
	for parts := node.Key(); parts.Next(); {
		part := parts.Node()
		if len(s.key) == len(table) {
			s.begin = int(part.Raw.Offset)
		}
		s.key, s.end = append(s.key, string(part.Data)), int(part.Raw.Offset+part.Raw.Length)
	}
	return s
}

func valueStatement(table []string, node *unstable.Node) statement {
	s := keyStatement(table, node)
	s.end = int(node.Raw.Offset + node.Raw.Length)
	s.addValue(node.Value())
	return s
}

func (s *statement) addValue(node *unstable.Node) {
	switch node.Kind {
	case unstable.String:
		s.values = append(s.values, string(node.Data))
	case unstable.KeyValue:
		s.members = append(s.members, valueStatement(s.key, node))
	case unstable.Array, unstable.InlineTable:
		for children := node.Children(); children.Next(); {
			s.addValue(children.Node())
		}
	default: // numbers, times and comments name no file
	}
}
