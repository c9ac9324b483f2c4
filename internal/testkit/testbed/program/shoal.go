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
	return build(ctx, dir, "github.com/shoal-project/shoal/cmd/shoal") // from the packages of go test
}

// Find returns the absolute path of the program that a flag --shoal names.
func Find(path string) (string, error) {
	if _, err := os.Stat(path); err != nil {
		return "", fmt.Errorf("%w: run make build", err)
	}
	return filepath.Abs(path)
}

// Build builds a package into dir, and returns the path of the program. It is static, because a
// container image has no libraries.
func Build(ctx context.Context, dir, pkg string) (string, error) {
	return build(ctx, dir, pkg, "CGO_ENABLED=0")
}

func build(ctx context.Context, dir, pkg string, env ...string) (string, error) {
	path := filepath.Join(dir, filepath.Base(pkg))
	cmd := exec.CommandContext(ctx, "go", "build", "-o", path, pkg)
	cmd.Env = append(os.Environ(), env...)
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("go build %s: %w\n%s", pkg, err, out)
	}
	return path, nil
}
