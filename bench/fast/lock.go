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

// This file measures for how long nodes hold the one lock of the torrent library. More cores cannot share that time.

// compareLock measures the milliseconds per GiB for which the mean node holds the lock, in swarms of three sizes. It does
// not take the highest time of a node, which would rise with the number of nodes by chance alone.
func (r *region) compareLock(ctx context.Context) (figures, error) {
	got := figures{}
	for _, nodes := range []int{4, 8, 16} {
		_, held, err := r.deliverWithLockTimer(ctx, nodes)
		for _, seconds := range held {
			got[fmt.Sprint("ms_", nodes)] += 1000 * seconds / float64(nodes)
		}
		got[fmt.Sprint("ranges_", nodes)] = r.rangeShare(ctx)
		if err := errors.Join(err, r.reset(ctx)); err != nil || r.isWarmUp {
			return nil, err
		}
	}
	got["ratio"] = got["ms_16"] / got["ms_4"]
	return got, nil
}

// deliverWithLockTimer lets new nodes get a model together. held has the seconds per GiB for which each held the lock.
func (r *region) deliverWithLockTimer(ctx context.Context, nodes int) (d delivery, held []float64, err error) {
	shoal, err := r.buildWithLockTimer(ctx)
	if err != nil {
		return d, nil, err
	}
	file := func(i int) string { return r.runPath(fmt.Sprint("lock-", i)) }
	m, err := r.startSwarm(ctx, nodes, func(i int) []string { return []string{"env", "LOCK_NANOSECONDS=" + file(i), shoal} })
	if err != nil {
		return d, nil, err
	}
	before, beforeErr := readLockTimes(ctx, nodes, file)
	d, deliverErr := r.deliver(ctx, m, r.Nodes...)
	after, err := readLockTimes(ctx, nodes, file)
	if err := errors.Join(beforeErr, deliverErr, err); err != nil {
		return d, nil, err
	}
	for i := range nodes {
		held = append(held, (after[i]-before[i]).Seconds()/m.gib())
	}
	return d, held, nil
}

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
