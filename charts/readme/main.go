// Command readme writes the README of the Helm chart: intro.md, with a table of values from the comments in values.yaml. Run
// it with make generate.
package main

import (
	_ "embed" // intro.md
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"go.yaml.in/yaml/v4"
)

//go:embed intro.md
var text string

func main() {
	if err := write(os.Stdout, os.Stdin); err != nil {
		fmt.Fprintln(os.Stderr, "readme:", err)
		os.Exit(1)
	}
}

// write reads values.yaml and writes the README.
func write(out io.Writer, values io.Reader) error {
	var document yaml.Node
	if err := yaml.NewDecoder(values).Decode(&document); err != nil {
		return err
	}
	var table strings.Builder
	table.WriteString("| value | default | |\n|---|---|---|\n")
	if err := rows(&table, "", document.Content[0]); err != nil {
		return err
	}
	_, err := io.WriteString(out, strings.Replace(text, "TABLE\n", table.String()+"\n", 1))
	return err
}

// rows writes a row for every key that has a comment. A key without one has to be a group of other keys.
func rows(out *strings.Builder, prefix string, group *yaml.Node) error {
	if group.Kind != yaml.MappingNode || len(group.Content) == 0 {
		return errors.New(strings.TrimSuffix(prefix, ".") + " has no comment")
	}
	for i := 0; i < len(group.Content); i += 2 {
		key, content := group.Content[i], group.Content[i+1]
		if key.HeadComment == "" {
			if err := rows(out, prefix+key.Value+".", content); err != nil {
				return err
			}
			continue
		}
		var v any
		if err := content.Decode(&v); err != nil {
			return err
		}
		value, err := json.Marshal(v)
		if err != nil {
			return err
		}
		comment := strings.ReplaceAll(strings.ReplaceAll(key.HeadComment, "# ", ""), "\n", " ")
		fmt.Fprintf(out, "| `%s%s` | `%s` | %s |\n", prefix, key.Value, value, comment)
	}
	return nil
}
