//go:build linux

// Command push measures the CPU time and the peak memory of shoal push for many small files and for a few
// large ones. The models take turns. The last line of the output is a JSON object with the medians of
// the times, and the highest peaks.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"

	"github.com/shoal-project/shoal/internal/testkit/registryserver"
)

// sample is a model and its measurements. "Again" is a second push, which reuses all layers.
type sample struct {
	Files        int     `json:"files"`
	FileBytes    int64   `json:"file_bytes"`
	CPUSeconds   float64 `json:"cpu_seconds"`
	PeakMiB      int64   `json:"peak_mib"`
	AgainPeakMiB int64   `json:"again_peak_mib"`

	dir   string
	times []float64
}

func main() {
	program := flag.String("shoal", "bin/shoal", "the program to measure")
	runs := flag.Int("runs", 3, "pushes of each model")
	before := flag.String("before", "", "an earlier program: only compare large files with it, in turns")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	err := run(ctx, *program, *before, max(*runs, 1))
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "push:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, program, before string, runs int) error {
	work, err := os.MkdirTemp("", "shoal-bench-push-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(work)
	if before != "" {
		return compare(ctx, program, before, work, runs)
	}
	samples := []*sample{{Files: 10_000, FileBytes: 100}, {Files: 100_000, FileBytes: 100}, {Files: 4, FileBytes: 512 << 20}}
	for _, s := range samples {
		s.dir = filepath.Join(work, strconv.Itoa(s.Files))
		if err := s.writeFiles(); err != nil {
			return err
		}
	}
	for range runs {
		for _, s := range samples {
			if err := s.pushTwice(ctx, program, filepath.Join(work, "run")); err != nil {
				return err
			}
		}
	}
	for _, s := range samples {
		fmt.Printf("%d files: %.2f CPU seconds\n", s.Files, s.times)
		s.CPUSeconds = slices.Sorted(slices.Values(s.times))[runs/2]
	}
	return json.NewEncoder(os.Stdout).Encode(struct {
		CPURatio float64   `json:"cpu_ratio"`
		Models   []*sample `json:"models"`
	}{samples[1].CPUSeconds / samples[0].CPUSeconds, samples})
}

// compare prints the CPU time of program divided by that of before, for 1 GiB in one file and in 16.
func compare(ctx context.Context, program, before, work string, runs int) error {
	medians := map[string]float64{}
	for name, files := range map[string]int{"cpu_one_file": 1, "cpu_shards": 16} {
		s := &sample{Files: files, FileBytes: 1 << 30 / int64(files), dir: filepath.Join(work, name)}
		if err := s.writeFiles(); err != nil {
			return err
		}
		var ratios []float64
		for i := range runs {
			for _, p := range []string{program, before} {
				if err := s.pushTwice(ctx, p, filepath.Join(work, "run")); err != nil {
					return err
				}
			}
			ratios = append(ratios, s.times[2*i]/s.times[2*i+1])
		}
		fmt.Printf("%d files, in turns: %.2f CPU seconds\n", files, s.times)
		medians[name] = slices.Sorted(slices.Values(ratios))[runs/2]
	}
	return json.NewEncoder(os.Stdout).Encode(medians)
}

// writeFiles writes sparse files, 500 in each folder.
func (s *sample) writeFiles() error {
	for i := range s.Files {
		name := filepath.Join(s.dir, fmt.Sprintf("folder-%03d/file-%06d.bin", i/500, i))
		err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o755), os.WriteFile(name, []byte(name), 0o644), os.Truncate(name, s.FileBytes))
		if err != nil {
			return err
		}
	}
	return nil
}

// pushTwice pushes the model to a new registry.
func (s *sample) pushTwice(ctx context.Context, program, work string) (err error) {
	defer os.RemoveAll(work)
	server, err := registryserver.New(registryserver.Config{Dir: filepath.Join(work, "registry")})
	if err != nil {
		return err
	}
	ctx, stop := context.WithCancel(ctx)
	ended := make(chan error, 1)
	go func() { ended <- server.Run(ctx) }()
	defer func() { stop(); err = errors.Join(err, <-ended) }()
	for i, peak := range []*int64{&s.PeakMiB, &s.AgainPeakMiB} {
		cmd := exec.CommandContext(ctx, program, "push", s.dir, fmt.Sprintf("%s/m:v%d", server.Addr(), i), "--state", work)
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		if usage, ok := cmd.ProcessState.SysUsage().(*syscall.Rusage); ok {
			*peak = max(*peak, usage.Maxrss>>10)
		}
		if i == 0 {
			s.times = append(s.times, (cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()).Seconds())
		}
	}
	return nil
}
