// Command compat checks that this tree keeps what earlier releases offered, and opens what they
// stored. The Makefile runs it in the root of the module:
//
//	compat                          make compat
//	compat record NAME [REVISION]   make record-release; REVISION is a commit or tag, by default NAME
//
// Each release has a folder below releases. Its program and source are needed only to record it.
//
//	names.txt           commands, flags, chart values, CRD fields, routes, JSON keys and metrics
//	api.txt             the exported Go API, as declarations; apidiff compares it with the tree
//	data.tar.zst        what its program wrote: images, node store, mirror folder, push state, certificates
//	registry.tar.zst    the folder of its built-in registry, if it has one
//	bucket.tar.zst      the same in a bucket, if it can use one
//	signatures.tar.zst  a node with the signatures that it has accepted, if it checks them
//	addresses.txt       the pages of the manual that it names; see addresses.sh
//	exceptions.txt      differences that are accepted, each below a comment with the reason
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/shoal-project/shoal/internal/disk"
)

const releases = "test/compat/releases"

// patience ends a run that hangs. It includes compiling a release from an empty cache.
const patience = 20 * time.Minute

func main() {
	apiBelow := flag.String("api-below", "", "record the Go API only of the packages below this folder")
	flag.Parse()
	if err := run(flag.Args(), *apiBelow); err != nil {
		fmt.Fprintln(os.Stderr, "compat:", err)
		os.Exit(1)
	}
}

func run(args []string, apiBelow string) (err error) {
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
		return check(ctx, work)
	case args[0] == "record" && (len(args) == 2 || len(args) == 3):
		return record(ctx, work, args[1], args[len(args)-1], apiBelow)
	}
	return errors.New("usage: compat [record NAME [REVISION]]")
}

// check compares the tree in the current folder with all recorded releases.
func check(ctx context.Context, work string) error {
	recorded, err := filepath.Glob(filepath.Join(releases, "*"))
	if err != nil || len(recorded) == 0 {
		return errors.Join(err, fmt.Errorf("%s has no releases: run make compat in the root of the module", releases))
	}
	t, err := openTree(ctx, ".", work)
	if err != nil {
		return err
	}
	var offered names
	failures := make([]error, len(recorded))
	var group errgroup.Group
	group.Go(func() (err error) {
		offered, err = t.names(ctx, filepath.Join(work, "data"))
		return err
	})
	for i, dir := range recorded {
		group.Go(func() error {
			failures[i] = errors.Join(
				openData(ctx, t.program, filepath.Join(dir, dataFile), filepath.Join(work, filepath.Base(dir))),
				openParts(ctx, t.program, dir, work),
			)
			return nil
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}
	for i, dir := range recorded {
		summary, err := compare(t, offered, dir)
		if failures[i] = errors.Join(failures[i], err); failures[i] != nil {
			failures[i] = fmt.Errorf("release %s:\n%w", filepath.Base(dir), failures[i])
			continue
		}
		fmt.Printf("ok  \trelease %s: %s, and its data opens\n", filepath.Base(dir), summary)
	}
	return errors.Join(failures...)
}

// compare returns an error for everything that a release offered and the tree lacks.
func compare(t *tree, offered names, release string) (summary string, err error) {
	listed, err := os.ReadFile(filepath.Join(release, "names.txt"))
	if err != nil {
		return "", err
	}
	api, err := os.ReadFile(filepath.Join(release, "api.txt"))
	if err != nil {
		return "", err
	}
	exceptions, err := os.ReadFile(filepath.Join(release, "exceptions.txt"))
	if err != nil {
		return "", err
	}
	changes, err := incompatibleChanges(api, t.public(""))
	if err != nil {
		return "", err
	}
	promised, accepted := parseNames(string(listed)), lines(string(exceptions))
	summary = fmt.Sprintf("%d names and the Go API are kept (%d exceptions)", len(promised), len(accepted))
	return summary, judge(append(offered.lacks(promised), changes...), accepted)
}

// judge returns an error for the differences that are not accepted, and for exceptions without use.
func judge(differences, accepted []string) error {
	var errs []error
	for _, d := range differences {
		if !slices.Contains(accepted, d) {
			errs = append(errs, fmt.Errorf("  gone or changed, keep it as an alias: %s", d))
		}
	}
	for _, a := range accepted {
		if !slices.Contains(differences, a) {
			errs = append(errs, fmt.Errorf("  remove it from exceptions.txt, the tree has it: %s", a))
		}
	}
	return errors.Join(errs...)
}

// record builds a revision, and writes its folder below releases.
func record(ctx context.Context, work, name, revision, apiBelow string) error {
	source, data := filepath.Join(work, "source"), filepath.Join(work, "data")
	if err := checkOut(ctx, revision, source); err != nil {
		return err
	}
	t, err := openTree(ctx, source, work)
	if err != nil {
		return err
	}
	offered, err := t.names(ctx, data)
	if err != nil {
		return err
	}
	if err := interruptPush(ctx, t.program, data); err != nil {
		return err
	}
	dir := filepath.Join(releases, name)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	exceptions, err := os.OpenFile(filepath.Join(dir, "exceptions.txt"), os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	err = errors.Join(
		exceptions.Close(),
		os.WriteFile(filepath.Join(dir, "names.txt"), []byte(offered.String()), 0o644),
		os.WriteFile(filepath.Join(dir, "api.txt"), declarations(t.public(apiBelow)), 0o644),
		writeArchive(filepath.Join(dir, dataFile), data),
	)
	if err != nil {
		return err
	}
	return recordParts(ctx, t.program, dir, work)
}

// lines returns the lines of a text, without comments and empty ones.
func lines(text string) []string {
	return slices.DeleteFunc(strings.Split(text, "\n"), func(line string) bool {
		return line == "" || strings.HasPrefix(line, "#")
	})
}
