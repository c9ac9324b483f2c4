package charts

import (
	"encoding/json"
	"go/scanner"
	"go/token"
	"io/fs"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// valueSchema is the part of values.schema.json that names values.
type valueSchema struct {
	Ref        string                 `json:"$ref"`
	Defs       map[string]valueSchema `json:"$defs"`
	Properties map[string]valueSchema `json:"properties"`
}

// has reports whether the chart has a value such as peer.gossip.port. Below a value without properties, such as a
// nodeSelector, any key is right.
func (s valueSchema) has(name string) bool {
	at := s
	for key := range strings.SplitSeq(name, ".") {
		if def, isRef := strings.CutPrefix(at.Ref, "#/$defs/"); isRef {
			at = s.Defs[def]
		}
		if at.Properties == nil {
			return true
		}
		var found bool
		if at, found = at.Properties[key]; !found {
			return false
		}
	}
	return true
}

// TestMessagesNameRealValues: each value of the chart that a message or a help text names is in the chart's schema.
// A dotted word counts as a value if it begins with one of the chart's groups, or follows words such as "Helm value".
func TestMessagesNameRealValues(t *testing.T) {
	text, err := os.ReadFile("shoal/values.schema.json")
	if err != nil {
		t.Fatal(err)
	}
	var schema valueSchema
	if err := json.Unmarshal(text, &schema); err != nil {
		t.Fatal(err)
	}
	dotted := regexp.MustCompile(`(?:^|((?:Helm|chart|chart's) values? )|[ (,"` + "`" + `])([a-z]\w*(?:\.[a-z]\w*)+)`)
	// These are hosts, files and settings of containerd.
	notValue := regexp.MustCompile(`\.(com|dev|internal|io|json|yaml)$|^registry\.(mirrors|configs)$`)
	count := 0
	for _, folder := range []string{"api", "cmd/shoal", "controller", "internal", "mirror", "peer", "tracker"} {
		for file, messages := range messagesBelow(t, folder) {
			for _, m := range dotted.FindAllStringSubmatch(strings.Join(messages, "\n "), -1) {
				name := m[2]
				group, _, _ := strings.Cut(name, ".")
				if isValue := m[1] != "" || schema.has(group); !isValue || notValue.MatchString(name) {
					continue
				}
				if count++; !schema.has(name) {
					t.Errorf("%s names the value %s, which the chart does not have", file, name)
				}
			}
		}
	}
	if count < 100 {
		t.Errorf("only %d values were found: the test looks at the wrong place", count)
	}
}

// messagesBelow returns the string literals with several words, by file. It leaves out tests and their helpers.
func messagesBelow(t *testing.T, folder string) map[string][]string {
	t.Helper()
	repository, all := os.DirFS(".."), map[string][]string{}
	err := fs.WalkDir(repository, folder, func(name string, _ fs.DirEntry, err error) error {
		isTest := strings.HasSuffix(name, "_test.go") || strings.HasPrefix(name, "internal/testkit/")
		if err != nil || isTest || !strings.HasSuffix(name, ".go") {
			return err
		}
		source, err := fs.ReadFile(repository, name)
		var s scanner.Scanner
		s.Init(token.NewFileSet().AddFile(name, -1, len(source)), source, nil, 0)
		for _, kind, literal := s.Scan(); kind != token.EOF; _, kind, literal = s.Scan() {
			if kind == token.STRING && strings.Contains(literal, " ") {
				message, _ := strconv.Unquote(literal) // the compiler has accepted it
				all[name] = append(all[name], message)
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}
