package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/docker/go-units"

	"github.com/shoal-project/shoal/bench/internal/results"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/testbed"
	"github.com/shoal-project/shoal/internal/testkit/testbed/program"
	"github.com/shoal-project/shoal/internal/testkit/testbed/regiontest"
	"github.com/shoal-project/shoal/internal/testkit/testbed/sample"
)

// dirPrefix begins the names of the folders that killed runs leave. The next run removes them.
const dirPrefix = "shoal-bench-fast-"

// suite is what all comparisons share.
type suite struct {
	flags    flags
	dir      string // for all data
	self     string // this program
	size     int64  // of a model, in bytes
	place    program.Place
	subjects []*subject
	registry string                // address
	model    map[shape]*modelImage // the models that the registry has
	large    *modelImage           // see prepareLarge
	device   string                // the program behind slow disks, once it is built
	isWarmUp bool                  // the current run does not count
}

// subject is a version of Shoal.
type subject struct {
	name, commit string // as in results.Line
	shoal        string // the program
	source       string // its folder
}

// figures are the results of one run, by name.
type figures map[string]float64

func measureAll(ctx context.Context, f flags) (err error) {
	chosen, err := chooseComparisons(f.only)
	if err != nil {
		return err
	}
	lock, err := testbed.LockBenchmarks(ctx)
	if err != nil {
		return err
	}
	defer lock.Close()
	s, err := newSuite(f)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, sample.Remove(s.dir)) }()
	if err := s.addSubjects(); err != nil {
		return err
	}
	var all []results.Line
	for _, c := range chosen {
		lines, err := s.compare(ctx, c)
		if err == nil && f.out != "" {
			err = results.Save(f.out, lines)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", c.name, err)
		}
		all = append(all, lines...)
	}
	return results.Print(all)
}

func chooseComparisons(only string) (chosen []comparison, err error) {
	if only == "" {
		return slices.DeleteFunc(slices.Clone(comparisons), func(c comparison) bool { return c.onlyByName }), nil
	}
	for name := range strings.SplitSeq(only, ",") {
		i := slices.IndexFunc(comparisons, func(c comparison) bool { return c.name == name })
		if i < 0 {
			return nil, fmt.Errorf("--only %q: there is no such comparison; --help lists them", name)
		}
		chosen = append(chosen, comparisons[i])
	}
	return chosen, nil
}

func newSuite(f flags) (s *suite, err error) {
	if f.runs < 1 {
		return nil, fmt.Errorf("--runs %d: use at least 1", f.runs)
	}
	s = &suite{flags: f}
	if s.size, err = units.RAMInBytes(f.size); err != nil || s.size < 64<<20 {
		return nil, fmt.Errorf("--size %q: use at least 64MiB", f.size)
	}
	if s.self, err = os.Executable(); err != nil {
		return nil, err
	}
	left, err := filepath.Glob(filepath.Join(f.dir, dirPrefix+"*"))
	onDisk, diskErr := filepath.Glob(filepath.Join(f.diskDir, dirPrefix+"*"))
	err = errors.Join(err, diskErr)
	for _, dir := range slices.Concat(left, onDisk) {
		err = errors.Join(err, sample.Remove(dir))
	}
	if err != nil {
		return nil, err
	}
	if s.dir, err = os.MkdirTemp(f.dir, dirPrefix); err != nil {
		return nil, err
	}
	s.place = program.Place{Name: "loopback", Logs: f.logs, Command: s.command}
	return s, nil
}

// command returns a command that ends with this process, and that knows neither the user's logins nor a cache.
func (s *suite) command(args ...string) *exec.Cmd {
	cmd := exec.Command(args[0], args[1:]...) //nolint:noctx // ended by its owner
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setpgid: true}
	cmd.Env = append(os.Environ(), "XDG_CACHE_HOME="+s.path("cache"), "DOCKER_CONFIG="+s.path("docker"))
	return cmd
}

// touchMemory fills as much memory as the next step will write, and frees it. A virtual machine can take twice as long for
// memory that it has not used in the last seconds. That would decide each ratio by the order of its two sides.
func (s *suite) touchMemory(bytes int64) error {
	f, err := os.Create(s.path("touched"))
	if err != nil {
		return err
	}
	zeros := make([]byte, 1<<20)
	for left := bytes + bytes/4; left > 0 && err == nil; left -= int64(len(zeros)) {
		_, err = f.Write(zeros)
	}
	return errors.Join(err, f.Close(), os.Remove(f.Name()))
}

func (s *suite) path(names ...string) string { return filepath.Join(s.dir, filepath.Join(names...)) }

func (s *suite) addSubjects() error {
	shoal, err := program.Find(s.flags.shoal)
	if err != nil {
		return err
	}
	s.subjects = []*subject{{results.Now, revision, shoal, "."}}
	if s.flags.before == "" {
		return nil
	}
	before, err := filepath.Abs(s.flags.before)
	s.subjects = append(s.subjects, &subject{results.Before, filepath.Base(before), filepath.Join(before, "shoal"), before})
	return err
}

// compare runs a comparison with an empty registry. The subjects take turns, so that a slow minute of the machine
// affects all of them. Run 0 creates the models, and does not count.
func (s *suite) compare(ctx context.Context, c comparison) (lines []results.Line, err error) {
	var stopRegistry func() error
	if s.registry, stopRegistry, err = startRegistry(ctx, s.path("registry")); err != nil {
		return nil, err
	}
	s.model = map[shape]*modelImage{}
	defer func() { err = errors.Join(err, stopRegistry(), sample.Remove(s.path("models"))) }()
	var regions []*region
	for _, of := range s.subjects {
		r := s.newRegion(of, c.plaintext)
		defer r.Close()
		if err := r.StartTracker(ctx); err != nil {
			return nil, err
		}
		regions = append(regions, r)
	}
	runs := make([]map[string][]float64, len(regions))
	for i := range runs {
		runs[i] = map[string][]float64{}
	}
	for run := range s.flags.runs + 1 {
		s.isWarmUp = run == 0
		order := results.Order(run, len(regions))
		if s.isWarmUp {
			order = order[:1]
		}
		for _, i := range order {
			r := regions[i]
			got, err := c.measure(r, ctx)
			if err = errors.Join(err, r.reset(ctx)); err != nil {
				return nil, err
			}
			fmt.Fprintf(os.Stderr, "%s, run %d, %s: %v\n", c.name, run, r.name, got)
			if s.isWarmUp {
				continue
			}
			for name, value := range got {
				runs[i][name] = append(runs[i][name], value)
			}
		}
	}
	for i, r := range regions {
		for _, name := range slices.Sorted(maps.Keys(runs[i])) {
			lines = append(lines, results.Line{
				Figure: c.name + "." + name, Program: r.name, Runs: runs[i][name],
				Size: s.size, Commit: r.commit, Machine: results.Machine(),
			})
		}
	}
	return lines, nil
}

// startRegistry runs a registry inside this process. stop also removes its folder.
func startRegistry(ctx context.Context, dir string) (addr string, stop func() error, err error) {
	server, stopServer, err := regiontest.StartRegistry(ctx, registryserver.Config{Dir: dir})
	if err != nil {
		return "", nil, err
	}
	return server.Addr().String(), func() error { return errors.Join(stopServer(), sample.Remove(dir)) }, nil
}

// String implements fmt.Stringer.
func (f figures) String() string {
	var words []string
	for _, name := range slices.Sorted(maps.Keys(f)) {
		words = append(words, fmt.Sprintf("%s %.2f", name, f[name]))
	}
	return strings.Join(words, ", ")
}
