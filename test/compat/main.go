// Command compat checks that this tree keeps the names that the last release's manual shows, and opens
// what all releases have stored. The Makefile runs it in the root of the module:
//
//	compat                          make compat
//	compat record NAME [REVISION]   make record-release; REVISION is a commit or tag, by default NAME
//
// names.txt has the names of the last release. Each release has a folder below releases. Its program
// and source are needed only to record it.
//
//	data.tar.zst        what its program wrote: images, node store, mirror folder, push state, certificates
//	registry.tar.zst    the folder of its built-in registry, if it has one
//	bucket.tar.zst      the same in a bucket, if it can use one
//	signatures.tar.zst  a node with the signatures that it has accepted, if it checks them
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/shoal-project/shoal/internal/disk"
)

const releases, namesFile = "test/compat/releases", "test/compat/names.txt"

// patience ends a run that hangs. It includes compiling a release from an empty cache.
const patience = 20 * time.Minute

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "compat:", err)
		os.Exit(1)
	}
}

func run(args []string) (err error) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	work, err := os.MkdirTemp("", "shoal-compat-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, disk.RemoveTree(work)) }()
	switch {
	case len(args) == 0:
		return errors.Join(checkManual(), checkData(ctx, work))
	case args[0] == "record" && (len(args) == 2 || len(args) == 3):
		return record(ctx, work, args[1], args[len(args)-1])
	}
	return errors.New("usage: compat [record NAME [REVISION]]")
}

// checkManual compares the manual in the current folder with that of the last release.
func checkManual() error {
	recorded, err := os.ReadFile(namesFile)
	if err != nil {
		return err
	}
	changelog, err := os.ReadFile("CHANGELOG.md")
	if err != nil {
		return err
	}
	shown, err := shownNames(os.DirFS("."))
	if err != nil {
		return err
	}
	promised := lines(string(recorded))
	if err := checkNames(promised, shown, string(changelog)); err != nil {
		return fmt.Errorf("the last release's manual:\n%w", err)
	}
	fmt.Printf("ok  \tthe %d names of the last release are kept, or have an upgrade step\n", len(promised))
	return nil
}

// checkData lets the program of the current folder open the data of all recorded releases.
func checkData(ctx context.Context, work string) error {
	recorded, err := filepath.Glob(filepath.Join(releases, "*"))
	if err != nil || len(recorded) == 0 {
		return errors.Join(err, fmt.Errorf("%s has no releases: run make compat in the root of the module", releases))
	}
	shoal, err := build(ctx, ".", work)
	if err != nil {
		return err
	}
	failures := make([]error, len(recorded))
	var group sync.WaitGroup
	for i, dir := range recorded {
		group.Go(func() {
			name := filepath.Base(dir)
			err := errors.Join(
				openData(ctx, shoal, filepath.Join(dir, dataFile), filepath.Join(work, name)),
				openParts(ctx, shoal, dir, work),
			)
			if err != nil {
				failures[i] = fmt.Errorf("release %s:\n%w", name, err)
				return
			}
			fmt.Printf("ok  \tthe data of release %s opens\n", name)
		})
	}
	group.Wait()
	return errors.Join(failures...)
}

// record builds a revision, writes its folder below releases, and makes its names those of the last release.
func record(ctx context.Context, work, name, revision string) error {
	source, data, dir := filepath.Join(work, "source"), filepath.Join(work, "data"), filepath.Join(releases, name)
	if err := checkOut(ctx, revision, source); err != nil {
		return err
	}
	shown, err := shownNames(os.DirFS(source))
	if err != nil {
		return err
	}
	shoal, err := build(ctx, source, work)
	if err != nil {
		return err
	}
	if err := writeData(ctx, shoal, data); err != nil {
		return err
	}
	if err := interruptPush(ctx, shoal, data); err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	return errors.Join(
		os.WriteFile(namesFile, []byte(strings.Join(shown, "\n")+"\n"), 0o644),
		writeArchive(filepath.Join(dir, dataFile), data),
		recordParts(ctx, shoal, dir, work),
	)
}

// build returns the program of the source in dir.
func build(ctx context.Context, dir, work string) (string, error) {
	shoal := filepath.Join(work, "shoal")
	_, err := output(ctx, dir, "go", "build", "-ldflags=-s -w", "-o", shoal, "./cmd/shoal")
	return shoal, err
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

func lines(text string) []string { return strings.Split(strings.TrimSpace(text), "\n") }
