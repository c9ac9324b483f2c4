package migrate

import (
	"cmp"
	"maps"
	"path"
	"slices"
	"strings"

	"mvdan.cc/sh/v3/syntax"
)

const (
	// maxScript is the longest argument that Linux passes to a program.
	maxScript = 128 << 10
	// maxCalls limits the commands and assignments of a script, and the words of a command.
	maxCalls = 1024
)

// word is an argument of a command.
type word struct {
	text string
	// item is its index in the container's command followed by its args. The word is that item's bytes from start to
	// end. If it is only a part of a variable, end is 0.
	item, start, end int
}

// call is one command that a container runs.
type call struct {
	words []word
	// dir is the working directory, and output is the file to which the shell sends the output, if any.
	dir, output string
	// vars are the environment and the variables of the shell.
	vars variables
	// statement counts the statements of the script. An if or a list with && is one statement.
	statement int
}

func oneOf(name, list string) bool { return slices.Contains(strings.Fields(list), name) }

// program returns the name of the program, and its arguments. It skips programs that only start another one.
func (c call) program() (name string, args []word) {
	for args = c.words; len(args) > 0; args = args[1:] {
		if name = path.Base(args[0].text); !oneOf(name, "exec time nohup env uvx") {
			return name, args[1:]
		}
	}
	return "", nil
}

func texts(words []word) (all []string) {
	for _, w := range words {
		all = append(all, w.text)
	}
	return all
}

// text returns the words of a command, and the file of its output.
func (c call) text() string { return strings.Join(texts(c.words), " ") + " " + c.output }

func (c call) runs(programs string) bool {
	name, _ := c.program()
	return oneOf(name, programs)
}

// resolve returns a path as an absolute one, or a text with unknown in it.
func (c call) resolve(name string) string {
	switch {
	case strings.HasPrefix(name, "~"):
		return unknown
	case path.IsAbs(name) || strings.HasPrefix(name, unknown):
		return path.Clean(name)
	}
	return path.Join(c.dir, name)
}

// nodes returns the nodes of a type in a part of a script.
func nodes[T syntax.Node](root syntax.Node) (all []T) {
	for node := range syntax.Preorder(root) {
		if found, ok := node.(T); ok {
			all = append(all, found)
		}
	}
	return all
}

// parseScript returns all commands of a shell script, whether or not they run. c is the state at its start.
//
// It evaluates no condition. A variable or the directory is known only if a plain sequence of commands has set it.
func (c call) parseScript(script string, item int) (calls []call, err error) {
	const tooLong = unclear("its script is too long")
	if len(script) > maxScript {
		return nil, tooLong
	}
	// ${NAME} has the length of the kubelet's $(NAME), and the same value unless the script sets it.
	text := kubeVariable.ReplaceAllStringFunc(script, func(reference string) string {
		name := strings.Trim(reference, "$()")
		if _, isSet := c.vars[name]; !isSet || name == "" || strings.Contains(script, name+"=") {
			return reference
		}
		return "${" + name + "}"
	})
	parsed, err := syntax.NewParser().Parse(strings.NewReader(text), "")
	if err != nil {
		return nil, unclear("its script is not valid for bash")
	}
	if len(nodes[*syntax.Stmt](parsed)) > maxCalls {
		return nil, tooLong
	}
	s := reader{state: c, item: item, certain: map[*syntax.Stmt]bool{}}
	if len(nodes[*syntax.FuncDecl](parsed)) > 0 { // a function can run at any point
		s.state.forgetAssigned(parsed)
		s.certain = nil
	}
	for _, stmt := range parsed.Stmts {
		s.state.statement++
		s.readSequence(stmt)
	}
	if s.size > maxScript {
		return nil, tooLong
	}
	return s.calls, nil
}

// reader collects the commands of a script.
type reader struct {
	state      call
	item, size int
	calls      []call
	// certain has the statements that run whenever the rest of their sequence does. It is nil if none is trusted.
	certain map[*syntax.Stmt]bool
}

// readSequence reads statements that run one after the other. What a branch of an if sets holds only in that branch.
func (s *reader) readSequence(stmts ...*syntax.Stmt) {
	for _, stmt := range stmts {
		if s.certain != nil {
			markCertain(stmt, s.certain)
		}
		syntax.Walk(stmt, s.visit)
	}
}

func (s *reader) visit(node syntax.Node) bool {
	switch n := node.(type) {
	case *syntax.IfClause:
		for _, test := range n.Cond {
			syntax.Walk(test, s.visit)
		}
		dir := s.state.dir
		s.readSequence(n.Then...)
		if s.state.forgetAssigned(n); s.state.dir != dir {
			s.state.dir = unknown
		}
		if n.Else != nil {
			s.visit(n.Else)
		}
		return false
	case *syntax.Stmt:
		next := s.state.follow(n, s.item, s.certain[n])
		if s.size += len(next.text()); len(next.words) > maxCalls {
			s.size += maxScript
		} else if len(next.words) > 0 || next.output != "" {
			s.calls = append(s.calls, next)
		}
	}
	return s.size <= maxScript
}

// markCertain marks the parts of a statement that always run in the shell of its sequence. It reports whether that also
// holds for a command after && at its end.
func markCertain(stmt *syntax.Stmt, certain map[*syntax.Stmt]bool) bool {
	switch cmd := stmt.Cmd.(type) {
	case *syntax.DeclClause:
		certain[stmt] = !stmt.Background
	case *syntax.CallExpr:
		certain[stmt] = !stmt.Background
		const expectedToSucceed = "cd set echo curl wget " + hubClients + changesFolders + installs
		if len(cmd.Args) > 0 && !oneOf(path.Base(cmd.Args[0].Lit()), expectedToSucceed) {
			return false
		}
	case *syntax.BinaryCmd:
		certain[stmt] = !stmt.Background && (cmd.Op == syntax.AndStmt || cmd.Op == syntax.OrStmt)
		return certain[stmt] && markCertain(cmd.X, certain) && cmd.Op == syntax.AndStmt && markCertain(cmd.Y, certain)
	}
	return certain[stmt] && !stmt.Negated
}

// forgetAssigned makes the variables unknown that a part of a script may set.
func (c *call) forgetAssigned(part syntax.Node) {
	c.vars = maps.Clone(c.vars)
	for node := range syntax.Preorder(part) {
		if a, ok := node.(*syntax.Assign); ok && a.Name != nil {
			c.vars[a.Name.Value] = unknownValue(a.Name.Value)
		} else if loop, ok := node.(*syntax.WordIter); ok {
			c.vars[loop.Name.Value] = unknownValue(loop.Name.Value)
		}
	}
}

// follow returns the command of a statement, and applies its cd or its assignments to c.
func (c *call) follow(stmt *syntax.Stmt, item int, isCertain bool) call {
	if !isCertain {
		c.forgetAssigned(stmt)
	}
	next := call{dir: c.dir, vars: c.vars, statement: c.statement}
	for _, r := range stmt.Redirs {
		if to := c.evaluate(r.Word.Parts); oneOf(r.Op.String(), "> >> >| &> &>>") && !strings.HasPrefix(to, "/dev/") {
			next.output = c.resolve(to)
		}
	}
	switch cmd := stmt.Cmd.(type) {
	case *syntax.CallExpr:
		next.words = c.arguments(cmd.Args, item)
		next.assign(cmd.Assigns)
	case *syntax.DeclClause:
		next.assign(cmd.Args)
	case *syntax.TestClause:
		next.words = append([]word{{text: "test"}}, c.arguments(nodes[*syntax.Word](cmd), item)...)
	case *syntax.CaseClause, *syntax.FuncDecl, *syntax.ArithmCmd, *syntax.LetClause:
		next.words = []word{{text: "test"}, {text: "anything"}}
	}
	switch name, args := next.program(); {
	case name == "" && isCertain:
		c.vars = next.vars
	case name == "cd" && isCertain && len(args) == 1:
		c.dir = c.resolve(args[0].text)
	case oneOf(name, "cd pushd popd"):
		c.dir = unknown
	case len(args) == 1 && strings.HasSuffix(args[0].text, "/bin/activate"): // Python's virtual environment
	case oneOf(name, ". source eval read unset getopts mapfile") || name == "printf" && hasOption(args, "-v"):
		c.vars = maps.Clone(c.vars)
		c.vars.forget("")
	}
	return next
}

// arguments returns what the shell makes of words. It splits a variable that has no quotes.
func (c call) arguments(all []*syntax.Word, item int) (words []word) {
	for i := 0; i < len(all) && len(words) <= maxCalls; i++ {
		w, text := all[i], c.evaluate(all[i].Parts)
		if _, isVariable := w.Parts[0].(*syntax.ParamExp); !isVariable || len(strings.Fields(text)) == 1 {
			words = append(words, word{text, item, int(w.Pos().Offset()), int(w.End().Offset())})
			continue
		}
		for field := range strings.FieldsSeq(text) {
			words = append(words, word{text: field})
		}
	}
	return words
}

func (c *call) assign(all []*syntax.Assign) {
	c.vars = maps.Clone(c.vars)
	for _, a := range all {
		switch {
		case a.Name == nil || a.Naked || len(c.vars) > 2*maxVariables:
		case a.Append || a.Array != nil || a.Index != nil:
			c.vars[a.Name.Value] = unknownValue(a.Name.Value)
		default:
			c.vars[a.Name.Value] = c.evaluate(cmp.Or(a.Value, &syntax.Word{}).Parts)
		}
	}
}

// evaluate returns the text of a word. It knows quotes, $NAME and ${NAME:-default}.
func (c call) evaluate(parts []syntax.WordPart) (text string) {
	for _, part := range parts {
		value := unknown
		switch p := part.(type) {
		case *syntax.Lit:
			value = strings.NewReplacer(`\"`, `"`, `\*`, `*`, "\\\n", "").Replace(p.Value)
		case *syntax.SglQuoted:
			value = strings.ReplaceAll(p.Value, "${", unknown) // it may have been the kubelet's $(NAME)
		case *syntax.DblQuoted:
			value = c.evaluate(p.Parts)
		case *syntax.ParamExp:
			value = c.parameter(p)
		}
		if text += value; len(text) > maxValue {
			return unknown
		}
	}
	return text
}

func (c call) parameter(p *syntax.ParamExp) string {
	name := cmp.Or(p.Param, &syntax.Lit{}).Value
	value, maySet := c.vars.lookup(name)
	switch {
	case !syntax.ValidName(name) || p.Excl || p.Length || p.Index != nil || p.Slice != nil || p.Repl != nil:
	case p.Exp == nil, p.Exp.Op == syntax.DefaultUnsetOrNull && maySet && value != "":
		return value
	case p.Exp.Op == syntax.DefaultUnsetOrNull:
		return c.evaluate(cmp.Or(p.Exp.Word, &syntax.Word{}).Parts)
	}
	return unknownValue(name)
}
