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
	"time"
)

// say prints a line for people.
func (s *soak) say(format string, args ...any) {
	fmt.Printf("%7.0f s  %s\n", time.Since(s.began).Seconds(), fmt.Sprintf(format, args...))
}

// log adds a line to the log of the soak, which is in the same folder as those of the processes.
func (s *soak) log(format string, args ...any) {
	fmt.Fprintf(s.journal, "%s %s\n", time.Now().UTC().Format(time.RFC3339Nano), fmt.Sprintf(format, args...))
}

// explain writes the state of all processes to the log, to show why something is stuck.
func (s *soak) explain(ctx context.Context) {
	for _, d := range s.region.all {
		if d.role == registry {
			continue
		}
		for name, path := range map[string]string{"status": "/status", "metrics": "/metrics", "goroutines": "/debug/pprof/goroutine?debug=2"} {
			if err := os.WriteFile(filepath.Join(s.logs, d.host.Name+"."+name), []byte(d.page(ctx, path)), 0o644); err != nil {
				s.say("%v", err)
			}
		}
		if d.disk != "" {
			files, err := exec.CommandContext(ctx, "ls", "-lRisA", d.disk).CombinedOutput()
			if err := errors.Join(err, os.WriteFile(filepath.Join(s.logs, d.host.Name+".files"), files, 0o644)); err != nil {
				s.say("%v", err)
			}
		}
	}
}

// keepLogs copies the logs to another folder, because that of the soak is removed.
func (s *soak) keepLogs() error {
	to, err := os.MkdirTemp("", fmt.Sprintf("soak-logs-%d-", s.seed))
	if err != nil {
		return err
	}
	from := os.DirFS(s.logs)
	s.logs = to
	return os.CopyFS(to, from)
}

// summary prints the result. broken is the error of the check that failed, or nil.
func (s *soak) summary(broken error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	fmt.Printf("\nFaults in %.0f minutes (seed %d):\n", time.Since(s.began).Minutes(), s.seed)
	for _, k := range kinds {
		fmt.Printf("  %5d  %s\n", s.faults[k], k)
	}
	fmt.Println("Meanwhile:")
	for _, what := range slices.Sorted(maps.Keys(s.counts)) {
		fmt.Printf("  %5d  %s\n", s.counts[what], what)
	}
	fmt.Printf("  %5.0f  s was the longest time that a model stayed Ready with a wrong file; the limit is %.0f s\n",
		s.longestWrong.Seconds(), readyLimit.Seconds())
	fmt.Println("Highest anonymous memory:")
	for _, role := range []string{node, mirror, tracker} {
		var peak int64
		for _, d := range s.region.of(role) {
			peak = max(peak, d.measure())
		}
		fmt.Printf("  %5d  MiB of a %s; its limit is %d MiB\n", peak>>20, role, limits[role]>>20)
	}
	if broken == nil {
		fmt.Println("\nPassed: every model was complete and right after each round, in one copy, and nothing was left at the end.")
		return
	}
	fmt.Printf("\nFAILED: %v\n\nLogs of all processes, their state and goroutines: %s\nThe same faults again: make soak SEED=%d\n", broken, s.logs, s.seed)
}
