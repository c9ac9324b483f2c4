package migrate

import (
	"cmp"
	"context"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"mvdan.cc/sh/v3/syntax"
)

const (
	// maxScript is the longest argument that Linux passes to a program.
	maxScript = 128 << 10
	// maxValue limits a word after its variables are replaced. A script could double one in each line.
	maxValue = 4 << 10
	// unknown stands in a word for a value that only the running container knows.
	unknown = "\x00"
)

// word is an argument of a command.
type word struct {
	text string
	// item is its index in the container's command followed by its args. If that item is a script, the word is its bytes
	// from start to end. Otherwise end is 0.
	item, start, end int
}

// call is one command that a container runs.
type call struct {
	words []word
	// dir is the working directory, or unknown.
	dir string
	// vars are the environment and the variables of the shell.
	vars variables
	// writes means that the shell sends the output to a file.
	writes bool
}

// variables are values by their names.
type variables map[string]string

func (v variables) value(name string) string {
	if value, ok := v[name]; ok {
		return value
	}
	return unknown // the image may set it
}

// first returns the first of the variables that is not empty.
func (v variables) first(names ...string) (value string) {
	for _, name := range names {
		value = cmp.Or(value, v[name])
	}
	return value
}

// kubeVariable matches the references that the kubelet replaces, and the $$ that prevents that.
var kubeVariable = regexp.MustCompile(`\$\$|\$\([A-Za-z_]\w*\)`)

// expand replaces references like the kubelet.
func (v variables) expand(text string) string {
	if len(text) > maxValue {
		return unknown
	}
	return limited(kubeVariable.ReplaceAllStringFunc(text, func(reference string) string {
		if reference == "$$" {
			return "$"
		}
		return v.value(reference[2 : len(reference)-1])
	}))
}

func limited(text string) string {
	if len(text) > maxValue {
		return unknown
	}
	return text
}

// maxVariables limits the environment of a container, which is copied for each command that sets a variable.
const maxVariables = 1024

// environment returns the variables of a container. Those from Secrets are unknown.
func (m *migration) environment(ctx context.Context, c *corev1.Container) (variables, error) {
	if len(c.Env)+len(c.EnvFrom) > maxVariables {
		return nil, unclearf("it has more than %d variables", maxVariables)
	}
	vars := variables{}
	for _, from := range c.EnvFrom {
		if from.ConfigMapRef == nil {
			continue
		}
		data, err := m.configMap(ctx, from.ConfigMapRef.Name)
		if err != nil {
			return nil, err
		}
		for key, value := range data {
			vars[from.Prefix+key] = limited(value)
		}
	}
	for _, e := range c.Env {
		switch from := e.ValueFrom; {
		case from == nil:
			vars[e.Name] = vars.expand(e.Value)
		case from.ConfigMapKeyRef != nil:
			data, err := m.configMap(ctx, from.ConfigMapKeyRef.Name)
			if err != nil {
				return nil, err
			}
			vars[e.Name] = limited(data.value(from.ConfigMapKeyRef.Key))
		default:
			vars[e.Name] = unknown
		}
	}
	if len(vars) > maxVariables {
		return nil, unclearf("it has more than %d variables", maxVariables)
	}
	return vars, nil
}

func (m *migration) configMap(ctx context.Context, name string) (variables, error) {
	found, err := get[corev1.ConfigMap](ctx, m.objects, kindConfigMap, name)
	if found == nil {
		return nil, err
	}
	return found.Data, nil
}

// entrypoints are the commands of well-known images, by a part of their name.
var entrypoints = []struct {
	image   *regexp.Regexp
	command []string
}{
	{regexp.MustCompile(`vllm`), []string{"vllm", "serve"}},
	{regexp.MustCompile(`(^|/)aws-cli([:@]|$)`), []string{"aws"}},
	{regexp.MustCompile(`(^|/)curl([:@]|$)`), []string{"curl"}},
	{regexp.MustCompile(`(^|/)git([:@]|$)`), []string{"git"}},
	{regexp.MustCompile(`storage-initializer`), []string{"storage-initializer"}},
}

// isShell matches a shell and the options with which its next argument is a script.
var isShell = regexp.MustCompile(`^(sh|bash|ash|dash|zsh)( [-+]-?\w+| pipefail| errexit)* -[a-z]*c[a-z]*( --)?$`).MatchString

// calls returns the commands that a container runs.
func (m *migration) calls(ctx context.Context, c *corev1.Container) ([]call, error) {
	vars, err := m.environment(ctx, c)
	if err != nil {
		return nil, err
	}
	whole := call{dir: cmp.Or(c.WorkingDir, unknown), vars: vars}
	items := slices.Concat(c.Command, c.Args)
	for i, item := range items {
		if 1 < i && i < 8 && isShell(path.Base(items[0])+" "+strings.Join(items[1:i], " ")) && item != "--" {
			return whole.parseScript(item, i)
		}
		whole.words = append(whole.words, word{text: vars.expand(item), item: i})
	}
	for _, e := range entrypoints {
		if len(c.Command) == 0 && e.image.MatchString(c.Image) {
			for _, text := range slices.Backward(e.command) {
				whole.words = slices.Insert(whole.words, 0, word{text: text})
			}
			break
		}
	}
	return []call{whole}, nil
}

// maxCalls limits the commands and assignments of a script.
const maxCalls = 1024

// parseScript returns the commands of a shell script, whether or not their conditions hold. c is the state at its start.
func (c call) parseScript(script string, item int) (calls []call, err error) {
	if len(script) > maxScript {
		return nil, unclear("its script is too long")
	}
	// ${NAME} has the length of the kubelet's $(NAME), so that positions stay the same.
	script = kubeVariable.ReplaceAllStringFunc(script, func(reference string) string {
		if _, isSet := c.vars[strings.Trim(reference, "$()")]; !isSet || reference == "$$" {
			return reference
		}
		return "${" + reference[2:len(reference)-1] + "}"
	})
	parsed, err := syntax.NewParser().Parse(strings.NewReader(script), "")
	if err != nil {
		return nil, unclear("its script is not valid for bash")
	}
	count := 0
	for node := range syntax.Preorder(parsed) {
		stmt, ok := node.(*syntax.Stmt)
		if !ok {
			continue
		}
		if count++; count > maxCalls {
			return nil, unclear("its script is too long")
		}
		if next := c.follow(stmt, item); len(next.words) > 0 || next.writes {
			calls = append(calls, next)
		}
	}
	return calls, nil
}

// follow returns the command of a statement, and applies its cd or its assignments to c.
func (c *call) follow(stmt *syntax.Stmt, item int) call {
	next := call{dir: c.dir, vars: c.vars, writes: slices.ContainsFunc(stmt.Redirs, c.writesFile)}
	switch cmd := stmt.Cmd.(type) {
	case *syntax.DeclClause:
		c.vars = c.assign(cmd.Args)
	case *syntax.ForClause:
		if loop, ok := cmd.Loop.(*syntax.WordIter); ok {
			c.vars = maps.Clone(c.vars)
			c.vars[loop.Name.Value] = unknown
		}
	case *syntax.CallExpr:
		for _, w := range cmd.Args {
			next.words = append(next.words, word{text: c.evaluate(w.Parts), item: item, start: int(w.Pos().Offset()), end: int(w.End().Offset())})
		}
		switch next.vars = c.assign(cmd.Assigns); {
		case len(next.words) == 0:
			c.vars = next.vars
		case next.words[0].text == "cd":
			c.dir = c.resolve(next.words[len(next.words)-1].text)
		}
	}
	return next
}

func (c *call) writesFile(r *syntax.Redirect) bool {
	isOutput := slices.Contains([]syntax.RedirOperator{syntax.RdrOut, syntax.AppOut, syntax.RdrClob, syntax.RdrAll, syntax.AppAll}, r.Op)
	return isOutput && !strings.HasPrefix(c.evaluate(r.Word.Parts), "/dev/")
}

// assign returns the variables after assignments.
func (c *call) assign(all []*syntax.Assign) variables {
	if len(all) == 0 {
		return c.vars
	}
	after := call{vars: maps.Clone(c.vars)}
	for _, a := range all {
		switch {
		case a.Name == nil || a.Naked || len(after.vars) > 2*maxVariables:
		case a.Append || a.Array != nil || a.Index != nil:
			after.vars[a.Name.Value] = unknown
		case a.Value == nil:
			after.vars[a.Name.Value] = ""
		default:
			after.vars[a.Name.Value] = after.evaluate(a.Value.Parts)
		}
	}
	return after.vars
}

// evaluate returns the text of a word. It knows quotes, $NAME and ${NAME:-default}.
func (c *call) evaluate(parts []syntax.WordPart) (text string) {
	for _, part := range parts {
		value := unknown
		switch p := part.(type) {
		case *syntax.Lit:
			value = strings.NewReplacer(`\"`, `"`, `\*`, `*`, "\\\n", "").Replace(p.Value)
		case *syntax.SglQuoted:
			value = p.Value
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

func (c *call) parameter(p *syntax.ParamExp) string {
	switch {
	case p.Param == nil || p.Excl || p.Length || p.Index != nil || p.Slice != nil || p.Repl != nil:
		return unknown
	case p.Exp == nil:
		return c.vars.value(p.Param.Value)
	case p.Exp.Op == syntax.DefaultUnsetOrNull && p.Exp.Word != nil:
		return cmp.Or(c.vars[p.Param.Value], c.evaluate(p.Exp.Word.Parts))
	}
	return unknown
}

// resolve returns a path as an absolute one, or a text with unknown in it.
func (c *call) resolve(name string) string {
	switch {
	case strings.Contains(name, unknown) || strings.HasPrefix(name, "~"):
		return unknown
	case path.IsAbs(name):
		return path.Clean(name)
	case c.dir == unknown:
		return unknown
	}
	return path.Join(c.dir, name)
}

// program returns the name of the program, and its arguments. It skips programs that only start another one.
func (c *call) program() (name string, args []word) {
	for args = c.words; len(args) > 0; args = args[1:] {
		if name = path.Base(args[0].text); !slices.Contains([]string{"exec", "time", "nohup", "env", "uvx"}, name) {
			return name, args[1:]
		}
	}
	return "", nil
}

// replace changes a word of a container into one or more words, which need no quotes.
func replace(c *corev1.Container, w word, texts ...string) {
	list, i := &c.Command, w.item
	if i >= len(c.Command) {
		list, i = &c.Args, i-len(c.Command)
	}
	if script := (*list)[i]; w.end > 0 {
		texts = []string{script[:w.start] + strings.Join(texts, " ") + script[w.end:]}
	}
	*list = slices.Replace(*list, i, i+1, texts...)
}
