package main

import (
	"context"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"os"
	"time"

	"github.com/shoal-project/shoal/tracker/wire"
)

const (
	// readyLimit is how long a model may be reported as Ready while one of its files is wrong or missing.
	readyLimit = 2 * time.Minute
	// readyInterval is how often all files of all models are read for that.
	readyInterval = 5 * time.Second
)

// wrongFile is a file of a model on a node, and the checksum that it should not have. That of a missing file is "".
type wrongFile struct{ node, model, path, checksum string }

// readyClock knows since when files have been wrong in models that are reported as Ready.
type readyClock map[wrongFile]time.Time

// observe takes what a node reports about a model, and the files that are wrong now. It returns the file that has been
// wrong longest while the model was Ready, and for how long. A missing report (state "") neither starts nor stops a clock.
func (c readyClock) observe(now time.Time, node, model, state string, wrong map[string]string) (worst wrongFile, longest time.Duration) {
	maps.DeleteFunc(c, func(f wrongFile, _ time.Time) bool {
		checksum, still := wrong[f.path]
		return f.node == node && f.model == model && (!still || checksum != f.checksum || state != "Ready" && state != "")
	})
	if state != "Ready" {
		return worst, 0
	}
	for path, checksum := range wrong {
		f := wrongFile{node, model, path, checksum}
		if _, known := c[f]; !known {
			c[f] = now
		}
		if lasted := now.Sub(c[f]); lasted > longest {
			worst, longest = f, lasted
		}
	}
	return worst, longest
}

// watchReady compares what the tracker reports with the bytes on the nodes' disks. It relies neither on modification times
// nor on anything that the nodes have saved.
func (s *soak) watchReady(ctx context.Context) {
	clock := readyClock{}
	for pause(ctx, readyInterval) {
		states, err := s.states(ctx)
		if err != nil {
			continue // the tracker has a fault
		}
		for _, m := range s.wanted() {
			for _, n := range s.region.nodes {
				state := "not desired"
				var wrong map[string]string
				if m.has(n.host.Name) {
					state, wrong = states[n.host.Name+" "+m.Name].State, s.wrongFiles(ctx, n, m)
				}
				f, lasted := clock.observe(time.Now(), n.host.Name, m.Name, state, wrong)
				s.mu.Lock()
				s.longestWrong = max(s.longestWrong, lasted)
				s.mu.Unlock()
				if lasted > readyLimit && ctx.Err() == nil {
					s.fail("%s has been Ready on %s for %.0f s, although its file %s is wrong or missing", f.model, f.node, lasted.Seconds(), f.path)
					return
				}
			}
		}
	}
}

// states returns the tracker's reports, by "NODE MODEL".
func (s *soak) states(ctx context.Context) (map[string]wire.ModelProgress, error) {
	reports, err := s.track.Progress(ctx)
	states := map[string]wire.ModelProgress{}
	for _, r := range reports {
		for _, m := range r.Models {
			states[r.Node+" "+m.Name] = m
		}
	}
	return states, err
}

// wrongFiles returns the checksums of the files that differ from the model, by their paths.
func (s *soak) wrongFiles(ctx context.Context, n *daemon, m *desired) map[string]string {
	got, _ := sums(ctx, n.process.ModelDir(m.Name), checksum) // what cannot be read is missing
	wrong := map[string]string{}
	maps.Copy(wrong, got)
	for path, want := range s.library.content(m.version).checksums {
		if wrong[path] = got[path]; got[path] == want {
			delete(wrong, path)
		}
	}
	return wrong
}

// checksum returns the CRC32C of a file. A sha256 of all files would take much of the CPU time that the region needs.
func checksum(_ context.Context, name string) (string, error) {
	f, err := os.Open(name)
	if err != nil {
		return "", err
	}
	defer f.Close()
	crc := crc32.New(crc32.MakeTable(crc32.Castagnoli))
	n, err := io.Copy(crc, f)
	return fmt.Sprintf("%08x of %d bytes", crc.Sum32(), n), err
}
