package main

import (
	"context"
	_ "embed" // listCommands
	"encoding/json"
	"errors"
	"fmt"
	"go/types"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/tools/go/packages"
)

const module = "github.com/shoal-project/shoal"

// tree is the source of one revision, and its program.
type tree struct {
	dir      string
	program  string
	packages []*packages.Package
}

// listCommands is a file that is added to the program. The help shows no hidden commands and flags.
//
//go:embed testdata/commands.go
var listCommands []byte

// openTree builds the program of the source in dir, and loads the types of its packages.
func openTree(ctx context.Context, dir, work string) (*tree, error) {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return nil, err
	}
	t := &tree{dir: dir, program: filepath.Join(work, "shoal")}
	added, overlayFile := filepath.Join(work, "commands.go"), filepath.Join(work, "overlay.json")
	overlay, err := json.Marshal(map[string]map[string]string{
		"Replace": {filepath.Join(dir, "cmd", "shoal", "compat_commands.go"): added},
	})
	if err != nil {
		return nil, err
	}
	if err := errors.Join(os.WriteFile(added, listCommands, 0o600), os.WriteFile(overlayFile, overlay, 0o600)); err != nil {
		return nil, err
	}
	build := []string{"go", "build", "-ldflags=-s -w", "-overlay", overlayFile, "-o", t.program}
	if _, err := output(ctx, dir, append(build, "./cmd/shoal")...); err != nil {
		return nil, err
	}
	t.packages, err = loadPackages(ctx, dir)
	return t, err
}

// loadPackages returns the packages of the product: all but tests and benchmarks.
func loadPackages(ctx context.Context, dir string) ([]*packages.Package, error) {
	listed, err := output(ctx, dir, "go", "list", "./...")
	if err != nil {
		return nil, err
	}
	paths := slices.DeleteFunc(strings.Fields(listed), func(p string) bool { return isBelow(p, "test", "bench") })
	mode := packages.NeedName | packages.NeedTypes | packages.NeedSyntax | packages.NeedTypesInfo | packages.NeedImports
	all, err := packages.Load(&packages.Config{Context: ctx, Dir: dir, Mode: mode}, paths...)
	for _, p := range all {
		for _, e := range p.Errors {
			err = errors.Join(err, e)
		}
	}
	return all, err
}

// isBelow reports whether a package is in one of the folders of the module. "" is the whole module.
func isBelow(pkg string, folders ...string) bool {
	return slices.ContainsFunc(folders, func(folder string) bool {
		return strings.HasPrefix(pkg+"/", filepath.Join(module, folder)+"/")
	})
}

// public returns the packages below a folder that other modules can import.
func (t *tree) public(folder string) (found []*types.Package) {
	for _, p := range t.packages {
		internal := slices.Contains(strings.Split(p.PkgPath, "/"), "internal")
		if p.Name != "main" && !internal && !isBelow(p.PkgPath, "cmd") && isBelow(p.PkgPath, folder) {
			found = append(found, p.Types)
		}
	}
	return found
}

// names returns all that the tree offers. To find out, it lets the program write data into dir.
func (t *tree) names(ctx context.Context, dir string) (names, error) {
	commands, err := output(ctx, t.dir, t.program, "compat-commands")
	if err != nil {
		return nil, err
	}
	inChart, err := chartNames(filepath.Join(t.dir, "charts", "shoal"))
	if err != nil {
		return nil, err
	}
	served, err := writeData(ctx, t.program, dir)
	return slices.Concat(parseNames(commands), inChart, sourceNames(t.packages), served), err
}

// checkOut writes the files of a revision of the repository into dir.
func checkOut(ctx context.Context, revision, dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	if _, err := output(ctx, ".", "git", "archive", "--output", dir+".tar", "--end-of-options", revision); err != nil {
		return err
	}
	_, err := output(ctx, dir, "tar", "-xf", dir+".tar")
	return err
}

// output runs a command in dir, and returns its stdout.
func output(ctx context.Context, dir string, argv ...string) (string, error) {
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Dir, cmd.Stderr = dir, &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w\n%s", strings.Join(argv, " "), err, &stderr)
	}
	return string(out), nil
}
