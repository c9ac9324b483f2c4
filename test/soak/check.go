package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/testbed/sample"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// limits are the limits of the processes' anonymous memory in bytes. docs/performance.md documents that of a node. Soaks
// measured 20 MiB for a mirror and 13 MiB for a tracker. The rest is for more readers and nodes than a soak has.
var limits = map[string]int64{node: 150 << 20, mirror: 150 << 20, tracker: 100 << 20}

const (
	// copies limits the disk space of models, as a multiple of the size of their files.
	copies = 1.05
	// extra limits the disk space for everything else on a node in bytes, such as hashes and records.
	extra = 2 << 20
)

// spare is by how many goroutines a process may exceed its number at the start. They belong to idle connections. A
// mirror also has one for each of the 64 blobs that it read last.
var spare = map[string]int64{node: 25, mirror: 64 + 25, tracker: 25}

// until calls check until it returns nil. If the time for recovery ends first, it returns the last error of check.
func (s *soak) until(ctx context.Context, check func(context.Context) error) error {
	bound, cancel := context.WithTimeout(ctx, s.recover)
	defer cancel()
	var last string
	err := wait.PollEvery(bound, time.Second, func(context.Context) error {
		err := check(ctx) // a check that began in time may finish
		if err != nil && err.Error() != last {
			last = err.Error()
			s.log("not yet: %s", last)
		}
		return err
	})
	return cmp.Or(context.Cause(ctx), err)
}

// recovered waits until every desired model is on its nodes, with the right content and in one copy.
func (s *soak) recovered(ctx context.Context) error {
	for _, d := range s.region.all {
		if last := d.crash(); last != "" {
			return fmt.Errorf("%s ended by itself:\n%s", d.host.Name, last)
		}
	}
	if err := s.until(ctx, s.allReady); err != nil {
		return err
	}
	if err := s.until(ctx, s.allRight); err != nil {
		return err
	}
	s.forgetRepaired()
	if err := s.until(ctx, s.oneCopy); err != nil {
		return err
	}
	return s.until(ctx, s.allServe)
}

// allReady returns an error if the tracker does not report all desired models as Ready.
func (s *soak) allReady(ctx context.Context) error {
	states, err := s.states(ctx)
	if err != nil {
		return err
	}
	var errs []error
	for _, m := range s.wanted() {
		for _, n := range s.region.nodes {
			p := states[n.host.Name+" "+m.Name]
			if m.has(n.host.Name) && (p.State != "Ready" || p.Reference != m.Reference) {
				errs = append(errs, fmt.Errorf("%s is not Ready on %s: %q, %d of %d bytes, %s", m.Name, n.host.Name, p.State, p.Bytes, p.Total, p.Error))
			}
		}
	}
	return errors.Join(errs...)
}

// allRight reads every file of every desired model on every node.
func (s *soak) allRight(ctx context.Context) error {
	for _, m := range s.wanted() {
		want := s.library.content(m.version).sums
		for _, n := range s.region.nodes {
			if !m.has(n.host.Name) {
				continue
			}
			got, err := sums(ctx, n.process.ModelDir(m.Name), sample.Sum)
			if err != nil {
				return fmt.Errorf("%s on %s: %w", m.Name, n.host.Name, err)
			}
			if !maps.Equal(got, want) {
				return fmt.Errorf("%s on %s is Ready, and has wrong files: %s", m.Name, n.host.Name, differences(got, want))
			}
		}
	}
	return nil
}

// forgetRepaired forgets the damage of files that allRight has just read, and of files that are gone. A byte in a layer
// that no model needs now can be wrong until a node hashes its disk again.
func (s *soak) forgetRepaired() {
	right := map[uint64]bool{}
	for _, m := range s.wanted() {
		for _, n := range s.region.nodes {
			if !m.has(n.host.Name) {
				continue
			}
			for name := range s.library.content(m.version).sums {
				right[inodeOf(filepath.Join(n.process.ModelDir(m.Name), name))] = true
			}
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.harmed, func(inode uint64, file string) bool { return right[inode] || inodeOf(file) != inode })
}

// inodeOf returns a file's inode, and 0 if there is no such file.
func inodeOf(name string) uint64 {
	info, err := os.Stat(name)
	if err != nil {
		return 0
	}
	return info.Sys().(*syscall.Stat_t).Ino
}

func differences(got, want map[string]string) string {
	var out []string
	for name, sum := range want {
		if got[name] != sum {
			out = append(out, fmt.Sprintf("%s is %q", name, got[name]))
		}
	}
	for name := range got {
		if want[name] == "" {
			out = append(out, name+" should not be there")
		}
	}
	return strings.Join(out, ", ")
}

// sums returns the sums of the files below a folder, by their paths.
func sums(ctx context.Context, dir string, sum func(context.Context, string) (string, error)) (map[string]string, error) {
	root, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return nil, err
	}
	out := map[string]string{}
	err = filepath.WalkDir(root, func(p string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		name, err := filepath.Rel(root, p)
		if err != nil {
			return err
		}
		out[name], err = sum(ctx, p)
		return err
	})
	return out, err
}

// oneCopy compares the disk space of models with the size of their files. It leaves out nodes that still have unwanted
// models. They are removed within minutes, and empty waits for that.
func (s *soak) oneCopy(ctx context.Context) error {
	for _, n := range s.region.nodes {
		files := map[string]int64{}
		var unwanted []string
		trees, err := os.ReadDir(filepath.Join(n.disk, "shoal", "models", "by-name"))
		if err != nil {
			return err
		}
		wanted := s.wanted()
		for _, e := range trees {
			i := slices.IndexFunc(wanted, func(m *desired) bool { return m.Name == e.Name() && m.has(n.host.Name) })
			if i < 0 {
				unwanted = append(unwanted, e.Name())
				continue
			}
			maps.Copy(files, s.library.content(wanted[i].version).bytes)
		}
		if len(unwanted) > 0 {
			continue
		}
		var want int64
		for _, size := range files {
			want += size
		}
		got, err := used(filepath.Join(n.disk, "shoal"), "-raw") // without layers of ordinary images, which come and go
		if err != nil {
			return err
		}
		if float64(got) > copies*float64(want)+extra {
			return fmt.Errorf("%s uses %d bytes of its disk for models of %d bytes", n.host.Name, got, want)
		}
	}
	return ctx.Err()
}

// used returns the disk space of the files below dir. A file with several names counts once. Folders whose names
// contain an element of but are left out.
func used(dir string, but ...string) (sum int64, err error) {
	seen := map[uint64]bool{}
	err = filepath.WalkDir(dir, func(_ string, e fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err == nil && e.IsDir() && slices.ContainsFunc(but, func(part string) bool { return strings.Contains(e.Name(), part) }) {
			return filepath.SkipDir
		}
		if err != nil || e.IsDir() {
			return err
		}
		info, err := e.Info()
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil {
			return err
		}
		st := info.Sys().(*syscall.Stat_t)
		if !seen[st.Ino] {
			seen[st.Ino] = true
			sum += st.Blocks * 512
		}
		return nil
	})
	return sum, err
}

// watchMemory measures all processes.
func (s *soak) watchMemory(ctx context.Context) {
	for pause(ctx, time.Second) {
		for _, d := range s.region.all {
			if peak, limit := d.measure(), limits[d.role]; limit > 0 && peak > limit {
				s.fail("%s has %d MiB of anonymous memory, more than the %d MiB of its limit", d.host.Name, peak>>20, limit>>20)
			}
		}
	}
}

// watchFiles reads models that programs can see, one after the other.
func (s *soak) watchFiles(ctx context.Context) {
	for pause(ctx, 2*time.Second) {
		wanted := s.wanted()
		if len(wanted) == 0 {
			continue
		}
		m, n := wanted[rand.IntN(len(wanted))], s.region.nodes[rand.IntN(len(s.region.nodes))]
		for name, want := range s.library.content(m.version).sums {
			if err := s.checkFile(ctx, n, m.Name, name, want); err != nil {
				s.fail("%w", err)
				return
			}
		}
	}
}

func (s *soak) checkFile(ctx context.Context, n *daemon, model, name, want string) error {
	at, err := filepath.EvalSymlinks(filepath.Join(n.process.ModelDir(model), name))
	if err != nil {
		return nil //nolint:nilerr // it is not visible now
	}
	inode := inodeOf(at)
	got, err := sample.Sum(ctx, at)
	if err != nil {
		return nil //nolint:nilerr // it is not visible any more
	}
	s.count("visible files read while faults happened")
	if got == want {
		return nil
	}
	if inodeOf(at) != inode {
		return nil // it was withdrawn or replaced meanwhile
	}
	s.mu.Lock()
	harmed := s.harmed[inode]
	s.mu.Unlock()
	if harmed != "" {
		s.count("of them wrong, because they were damaged on that disk")
		return nil
	}
	return fmt.Errorf("%s shows a wrong file: %s of %s has sha256 %s and not %s (%s)", n.host.Name, name, model, got, want, at)
}

// noteIdle records the number of goroutines of each process while there are no models.
func (s *soak) noteIdle(ctx context.Context) (err error) {
	pause(ctx, 5*time.Second)
	for _, d := range s.region.all {
		if d.role == registry {
			continue
		}
		if d.idle, err = d.goroutines(ctx); err != nil {
			return err
		}
	}
	return nil
}

// empty removes all models, and waits until nothing of them is left.
func (s *soak) empty(ctx context.Context) error {
	s.mu.Lock()
	clear(s.models)
	s.mu.Unlock()
	began := time.Now()
	err := s.until(ctx, func(ctx context.Context) error {
		for _, n := range s.region.nodes {
			got, err := used(filepath.Join(n.disk, "shoal"))
			if err != nil {
				return err
			}
			if got > extra {
				return fmt.Errorf("%s still uses %d bytes of its disk, though no model is desired", n.host.Name, got)
			}
		}
		for _, d := range s.region.all {
			if d.role == registry {
				continue
			}
			now, err := d.goroutines(ctx)
			if err != nil {
				return err
			}
			if now > d.idle+spare[d.role] {
				return fmt.Errorf("%s has %d goroutines, and had %d at the start", d.host.Name, now, d.idle)
			}
		}
		return nil
	})
	if err == nil {
		s.say("nothing is left of removed models after %.0f s", time.Since(began).Seconds())
	}
	return err
}

// leftovers returns an error if a process is still running, and unmounts the disks.
func (s *soak) leftovers() error {
	procs, err := filepath.Glob("/proc/[0-9]*")
	if err != nil {
		return err
	}
	for _, p := range procs {
		if line, err := os.ReadFile(filepath.Join(p, "cmdline")); err == nil && p != "/proc/1" {
			return fmt.Errorf("a process is left: %s", strings.ReplaceAll(string(line), "\x00", " "))
		}
	}
	for _, d := range s.region.all {
		if d.disk == "" {
			continue
		}
		if err := syscall.Unmount(d.disk, 0); err != nil {
			return fmt.Errorf("the disk of %s is still in use: %w", d.host.Name, err)
		}
	}
	return nil
}
