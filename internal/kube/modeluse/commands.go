package modeluse

import (
	"regexp"
	"slices"
	"strings"

	"mvdan.cc/sh/v3/syntax"
)

// maxScript limits the memory that parsing a deeply nested script takes.
const maxScript = 16 << 10

var (
	shellName     = regexp.MustCompile(`(^|/)(ba|da|a|z)?sh$`)
	scriptFlag    = regexp.MustCompile(`^-[a-z]*c[a-z]*$`)
	kubeReference = regexp.MustCompile(`\$\(\w+\)`)
)

// isUnknown reports whether a word of commands depends on something that admission cannot see.
func isUnknown(word string) bool { return strings.Contains(word, "$") }

// commands returns the words of each command that the container is sure to run.
func (p *program) commands() [][]string {
	argv := slices.Concat(p.Command, p.Args)
	for i, arg := range argv {
		argv[i] = p.replace(kubeReference, arg)
	}
	shell, flag := slices.IndexFunc(argv, shellName.MatchString), slices.IndexFunc(argv, scriptFlag.MatchString)
	if shell < 0 || flag < shell || flag+1 == len(argv) {
		return [][]string{argv}
	}
	return p.commandsIn(argv[flag+1])
}

// commandsIn leaves out the commands of a script that run only under some condition.
func (p *program) commandsIn(script string) (commands [][]string) {
	if len(script) > maxScript {
		return nil
	}
	parsed, err := syntax.NewParser().Parse(strings.NewReader(script), "")
	if err != nil {
		return nil
	}
	var visit func(syntax.Node) bool
	visit = func(node syntax.Node) bool {
		switch n := node.(type) {
		case *syntax.IfClause, *syntax.CaseClause, *syntax.FuncDecl:
			return false
		case *syntax.BinaryCmd:
			if n.Op == syntax.OrStmt {
				syntax.Walk(n.X, visit)
				return false
			}
		case *syntax.CallExpr:
			words := make([]string, len(n.Args))
			for i, arg := range n.Args {
				words[i] = p.textOf(arg.Parts, script)
			}
			commands = append(commands, words)
		}
		return true
	}
	syntax.Walk(parsed, visit)
	return commands
}

// textOf returns a word as the shell passes it on, with "$" for each unknown part.
func (p *program) textOf(parts []syntax.WordPart, script string) string {
	var text strings.Builder
	for _, part := range parts {
		value := "$"
		switch part := part.(type) {
		case *syntax.Lit:
			value = strings.ReplaceAll(part.Value, `\"`, `"`)
		case *syntax.SglQuoted:
			value = part.Value
		case *syntax.DblQuoted:
			value = p.textOf(part.Parts, script)
		case *syntax.ParamExp:
			name := strings.Trim(script[part.Pos().Offset():part.End().Offset()], "${}")
			if known, isKnown := p.values[name]; isKnown && !strings.Contains(script, name+"=") {
				value = known
			}
		}
		text.WriteString(value)
	}
	return text.String()
}
