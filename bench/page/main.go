// Command page writes docs/performance.md and its plot from performance.md.tmpl and the raw results in bench/results. Run it
// in the root of the repository, with make bench-page.
package main

import (
	"bytes"
	_ "embed"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"text/template"

	"github.com/docker/go-units"
)

//go:embed performance.md.tmpl
var pageTemplate string

func main() {
	files, err := render(".")
	for name, content := range files {
		err = errors.Join(err, os.WriteFile(name, content, 0o644))
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "page:", err)
		os.Exit(1)
	}
}

// render returns the generated files of the repository at root, by path. A figure that has no result is an error.
func render(root string) (map[string][]byte, error) {
	all, err := readResults(filepath.Join(root, "bench", "results"))
	if err != nil {
		return nil, err
	}
	text, err := writePage(all)
	if err != nil {
		return nil, err
	}
	plot, err := drawPlot(all)
	if err != nil {
		return nil, err
	}
	return map[string][]byte{
		filepath.Join(root, "docs", "performance.md"):  text,
		filepath.Join(root, "docs", "performance.svg"): plot,
	}, nil
}

// writePage fills in the template.
func writePage(all measured) ([]byte, error) {
	funcs := template.FuncMap{"kilobytes": kilobytes, "size": units.BytesSize}
	page, err := template.New("page").Funcs(funcs).Option("missingkey=error").Parse(pageTemplate)
	if err != nil {
		return nil, err
	}
	var text bytes.Buffer
	err = page.Execute(&text, all)
	return text.Bytes(), err
}
