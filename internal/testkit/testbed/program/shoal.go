package program

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
)

// Shoal returns the path of the program under test. make builds it once, and names it in the
// variable SHOAL. Without that variable, Shoal builds it into dir, so that plain go test works.
func Shoal(ctx context.Context, dir string) (string, error) {
	if path := os.Getenv("SHOAL"); path != "" {
		if _, err := os.Stat(path); err != nil {
			return "", fmt.Errorf("the variable SHOAL names no program: %w", err)
		}
		return path, nil
	}
	return Build(ctx, dir, "github.com/shoal-project/shoal/cmd/shoal")
}

// Find returns the absolute path of the program that a flag --shoal names.
func Find(path string) (string, error) {
	if _, err := os.Stat(path); err != nil {
		return "", fmt.Errorf("%w: run make build", err)
	}
	return filepath.Abs(path)
}

// Build builds a package into dir, and returns the path of the program.
func Build(ctx context.Context, dir, pkg string) (string, error) {
	path := filepath.Join(dir, filepath.Base(pkg))
	build := exec.CommandContext(ctx, "go", "build", "-o", path, pkg)
	build.Env = append(os.Environ(), "CGO_ENABLED=0") // a container image has no libraries
	if out, err := build.CombinedOutput(); err != nil {
		return "", fmt.Errorf("go build %s: %w\n%s", pkg, err, out)
	}
	return path, nil
}
