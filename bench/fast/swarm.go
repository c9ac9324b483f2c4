package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/shoal-project/shoal/internal/retry"
)

const library = "github.com/anacrolix/torrent"

// lockTimer is added to a temporary copy of the torrent library. It sums up for how long the lock of the client is held,
// and keeps the sum in a file. A hold of more than 0.5 ms does not count: the thread has lost its CPU.
const lockTimer = `package torrent

import ("os"; "strconv"; "sync/atomic"; "time")

var lockedAt time.Time
var lockedFor atomic.Int64

func noteLock() { lockedAt = time.Now() }

func noteUnlock() {
	if held := time.Since(lockedAt); held < 500*time.Microsecond {
		lockedFor.Add(int64(held))
	}
}

func init() {
	go func() {
		for file := os.Getenv("LOCK_NANOSECONDS"); ; time.Sleep(100 * time.Millisecond) {
			os.WriteFile(file+".new", strconv.AppendInt(nil, lockedFor.Load(), 10), 0o644)
			os.Rename(file+".new", file)
		}
	}()
}
`

// buildWithLockTimer returns the subject's program with lockTimer.
func (r *region) buildWithLockTimer(ctx context.Context) (string, error) {
	dir := r.path("timed-" + r.name)
	shoal, mod := filepath.Join(dir, "shoal"), filepath.Join(dir, "go.mod")
	if _, err := os.Stat(shoal); err == nil {
		return shoal, nil
	}
	original, err := runGo(ctx, r.source, "list", "-m", "-f", "{{.Dir}}", library)
	if err != nil {
		return "", err
	}
	copied := filepath.Join(dir, "library")
	if err := os.CopyFS(copied, os.DirFS(original)); err != nil {
		return "", err
	}
	lock := filepath.Join(copied, "deferrwl.go")
	err = errors.Join(
		copyEdited(lock, lock, "\tme.internal.Lock()\n", "\tnoteLock()\n"),
		copyEdited(lock, lock, "\tdefer me.internal.Unlock()\n", "\tdefer noteUnlock()\n"),
		os.WriteFile(filepath.Join(copied, "locktimer.go"), []byte(lockTimer), 0o644),
		copyEdited(filepath.Join(r.source, "go.mod"), mod, "\n", "replace "+library+" => "+copied+"\n"),
		copyEdited(filepath.Join(r.source, "go.sum"), filepath.Join(dir, "go.sum"), "", ""),
	)
	if err != nil {
		return "", err
	}
	_, err = runGo(ctx, r.source, "build", "-modfile", mod, "-o", shoal, "./cmd/shoal")
	return shoal, err
}

// copyEdited copies a file, and inserts a text after the first occurrence of another one.
func copyEdited(from, to, after, text string) error {
	raw, err := os.ReadFile(from)
	if err != nil {
		return err
	}
	head, rest, found := strings.Cut(string(raw), after)
	if !found {
		return fmt.Errorf("%s no longer contains %q: adapt buildWithLockTimer", from, after)
	}
	return os.WriteFile(to, []byte(head+after+text+rest), 0o644)
}

// readLockTimes returns the sums of lockTimer, after they were written again.
func readLockTimes(ctx context.Context, nodes int, file func(node int) string) (held []time.Duration, err error) {
	if err := retry.Sleep(ctx, 200*time.Millisecond); err != nil {
		return nil, err
	}
	for i := range nodes {
		raw, readErr := os.ReadFile(file(i))
		n, err := strconv.ParseInt(string(raw), 10, 64)
		if err := errors.Join(readErr, err); err != nil {
			return nil, err
		}
		held = append(held, time.Duration(n))
	}
	return held, nil
}

// deliverAlone measures the only node that downloads, as compareFloor does. It receives from a neighbour, and sends nothing.
func (r *region) deliverAlone(ctx context.Context) (delivery, error) {
	m, err := r.pushed(ctx, shape{r.size, 4})
	if err != nil {
		return delivery{}, err
	}
	if _, err := r.deliverCold(ctx, m, r.registry, nodeOptions{}); err != nil {
		return delivery{}, err
	}
	d, err := r.deliverOnward(ctx, m)
	return d, errors.Join(err, r.reset(ctx))
}

func (r *region) measureSwarm(ctx context.Context) (figures, error) {
	const nodes = 8
	alone, err := r.deliverAlone(ctx)
	if err != nil {
		return nil, err
	}
	shoal, buildErr := r.buildWithLockTimer(ctx)
	m, err := r.pushed(ctx, shape{r.size / 4, 1})
	if err := errors.Join(buildErr, err, r.startMirror(ctx, r.registry)); err != nil {
		return nil, err
	}
	file := func(i int) string { return r.runPath(fmt.Sprint("lock-", i)) }
	for i := range nodes {
		if _, err := r.startNode(ctx, nodeOptions{command: []string{"env", "LOCK_NANOSECONDS=" + file(i), shoal}}); err != nil {
			return nil, err
		}
	}
	before, beforeErr := readLockTimes(ctx, nodes, file)
	d, deliverErr := r.deliver(ctx, m, r.Nodes...)
	after, err := readLockTimes(ctx, nodes, file)
	if err := errors.Join(beforeErr, deliverErr, err); err != nil {
		return nil, err
	}
	var longest time.Duration
	var byRanges int64
	for i := range nodes {
		longest = max(longest, after[i]-before[i])
		n, _ := r.Nodes[i].Metric(ctx, "shoal_peer_range_bytes_total") // earlier releases lack it
		byRanges += n
	}
	return figures{
		"lock": longest.Seconds() / m.gib(), "node_cpu": d.nodeCPU, "mb_s": nodes * float64(m.size) / 1e6 / d.seconds,
		"memory": d.memory, "mirror_copies": d.mirrorCopies, "tracker_calls": d.trackerCalls,
		"by_ranges": float64(byRanges) / float64(nodes*m.size),
		"alone_cpu": alone.nodeCPU, "cpu_ratio": d.nodeCPU / alone.nodeCPU,
	}, nil
}

// measureMixed lets nodes of both subjects get a model together, from the tracker and the mirror of one of them. Each
// zone has nodes of both.
func (r *region) measureMixed(ctx context.Context) (figures, error) {
	if len(r.subjects) < 2 {
		return figures{}, nil
	}
	m, err := r.pushed(ctx, shape{r.size / 4, 2})
	if err := errors.Join(err, r.startMirror(ctx, r.registry)); err != nil {
		return nil, err
	}
	for i := range 6 {
		o := nodeOptions{command: []string{r.subjects[i%2].shoal}, flags: []string{"--no-yield", "--zone", fmt.Sprint("zone-", i/3)}}
		if _, err := r.startNode(ctx, o); err != nil {
			return nil, err
		}
	}
	d, err := r.deliver(ctx, m, r.Nodes...)
	return figures{"mirror_copies": d.mirrorCopies, "registry_copies": d.registryCopies}, err
}

func runGo(ctx context.Context, dir string, args ...string) (string, error) {
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, "go", args...)
	cmd.Dir, cmd.Stderr = dir, &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("go %s: %w\n%s", strings.Join(args, " "), err, &stderr)
	}
	return strings.TrimSpace(string(out)), nil
}
