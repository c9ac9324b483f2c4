package e2e

import (
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/testbed/program"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// buildPatience is enough for a build with an empty cache.
const buildPatience = 15 * time.Minute

// builds has what the tests build once and share. TestMain creates and removes its folder.
var builds struct {
	sync.Mutex
	dir   string
	paths map[string]string // by name
}

// buildOnce calls build with an empty folder, unless it has succeeded under this name before. It returns
// the path that build has returned.
func buildOnce(t testing.TB, name string, build func(dir string) (string, error)) string {
	t.Helper()
	builds.Lock()
	defer builds.Unlock()
	if path, ok := builds.paths[name]; ok {
		return path
	}
	dir, err := os.MkdirTemp(builds.dir, "") //nolint:usetesting // later tests use it, too
	must(t, err)
	path, err := build(dir)
	must(t, err)
	builds.paths[name] = path
	return path
}

// shoalProgram returns the path of the program under test.
func shoalProgram(t testing.TB) string {
	t.Helper()
	if os.Getenv("SHOAL") == "" {
		return buildProgram(t, root+"/cmd/shoal") // it also runs in containers
	}
	return buildOnce(t, "shoal", func(dir string) (string, error) {
		return program.Shoal(wait.Within(t, buildPatience), dir)
	})
}

// buildProgram builds another program of this module, and returns its path.
func buildProgram(t testing.TB, pkg string) string {
	t.Helper()
	return buildOnce(t, pkg, func(dir string) (string, error) {
		return program.Build(wait.Within(t, buildPatience), dir, pkg)
	})
}

// makeOnce makes targets in the repository. A second run would replace files that other tests are reading.
func makeOnce(t testing.TB, targets ...string) {
	t.Helper()
	for _, target := range targets {
		buildOnce(t, "make "+target, func(string) (string, error) {
			outputIn(t, root, "make", target, "IMAGE_PLATFORMS=linux/amd64")
			return root, nil
		})
	}
}

// buildRelease returns a folder with the source of a release, and its image in bin.
func buildRelease(t testing.TB, release string) string {
	t.Helper()
	return buildOnce(t, "release "+release, func(dir string) (string, error) {
		outputIn(t, root, "git", "archive", "--output", filepath.Join(dir, "source.tar"), release)
		outputIn(t, dir, "tar", "-xf", "source.tar")
		outputIn(t, dir, "make", "image", "IMAGE_PLATFORMS=linux/amd64")
		return dir, nil
	})
}
