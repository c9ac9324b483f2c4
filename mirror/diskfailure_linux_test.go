package mirror

import (
	"bytes"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	dto "github.com/prometheus/client_model/go"
	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/tracker/wire"
)

// replaceByFile makes each access below dir fail, also for root.
func replaceByFile(t *testing.T, dir string) {
	t.Helper()
	wait.Until(t, func() error { // the mirror may be writing there
		return errors.Join(os.RemoveAll(dir), os.WriteFile(dir, nil, 0o600))
	})
}

// reopenBlobs lets the open files of blobs and windows below dir only be read, or only be written.
func reopenBlobs(t *testing.T, dir string, flag int) {
	t.Helper()
	links, _ := filepath.Glob("/proc/self/fd/*")
	for _, link := range links {
		if name, _ := os.Readlink(link); !strings.HasPrefix(name, filepath.Join(dir, "store", "blobs")) {
			continue
		}
		if info, err := os.Stat(link); err != nil || info.Size() < mib {
			continue
		}
		limited, err := os.OpenFile(link, flag, 0)
		if err != nil {
			t.Fatal(err)
		}
		fd, _ := strconv.Atoi(filepath.Base(link))
		if err := errors.Join(unix.Dup3(int(limited.Fd()), fd, unix.O_CLOEXEC), limited.Close()); err != nil {
			t.Fatal(err)
		}
	}
}

func (r *rig) expectBlob(d digest.Digest, blob []byte) {
	r.t.Helper()
	if got := r.get(blobPath(d)); !bytes.Equal(got.body, blob) {
		r.t.Errorf("status %d, %d of %d bytes: %.200q, %v", got.status, len(got.body), len(blob), got.body, got.err)
	}
}

// awaitDiskFailing lets the mirror look at its disk at this time, until the metric has a value.
func (r *rig) awaitDiskFailing(now time.Time, want float64) {
	r.t.Helper()
	wait.For(r.t, fmt.Sprint("shoal_mirror_disk_failing is ", want), func() bool {
		r.mirror.watchDisk(wait.Context(r.t), now)
		var sample dto.Metric
		return r.mirror.metrics.diskFailing.Write(&sample) == nil && sample.GetGauge().GetValue() == want
	})
}

// TestWithoutDisk: a mirror delivers without its folder, names the disk, and stores blobs again when it can.
func TestWithoutDisk(t *testing.T) {
	remove := func(t *testing.T, dir string) { wait.Until(t, func() error { return os.RemoveAll(dir) }) }
	for name, c := range map[string]struct {
		before, after func(*testing.T, string) // the start of the mirror
	}{
		"it fails at the start": {before: replaceByFile},
		"it fails later":        {after: replaceByFile},
		"it is removed":         {after: remove},
	} {
		t.Run(name, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "mirror")
			if c.before != nil {
				c.before(t, dir)
			}
			tracker := reportedProblems{make(fakeTracker), make(chan []wire.Problem, 64)}
			r := newRig(t, func(c *Config) {
				c.Dir, c.Name, c.Tracker, c.KeepFree = dir, "east", tracker, 1
				c.Reach, c.Upstreams = map[string]Upstream{"reg.example.com": c.Upstreams[0]}, nil // it has to prove its blobs
			})
			r.query = "?ns=reg.example.com"
			if c.after != nil {
				c.after(t, dir)
			}
			d, blob := r.push(20 * mib)
			r.pushImage("v1", d)
			tracker.reply(t, wire.DesiredReply{
				Registries: map[string][]string{"": {"reg.example.com"}},
				Models:     []wire.DesiredModel{{Name: "llm", Reference: "reg.example.com/" + repoName + ":v1"}},
			})
			r.readAsNodes(d, blob, 0, len(blob))
			repo := Repository{Upstream: "reg.example.com", Name: repoName}
			if confirmed, err := r.mirror.blobs.ConfirmBlob(wait.Context(t), repo, d, true); !confirmed {
				t.Errorf("the blob is not confirmed: %v", err)
			}
			r.sentAtMost(d, len(blob))
			r.awaitDiskFailing(time.Now(), 1)
			tracker.await(t, []string{"mirror east", dir, "check the disk"}, wire.ProblemMirrorFull)

			if info, err := os.Stat(dir); err == nil && !info.IsDir() {
				r.awaitDiskFailing(time.Now().Add(time.Hour), 1)
				remove(t, dir)
			}
			r.awaitDiskFailing(time.Now().Add(time.Hour), 0)
			tracker.await(t, nil)
			next, content := r.push(mib)
			if r.expectBlob(next, content); !r.kept(next) {
				t.Error("the disk works again, and has not got the next blob")
			}
			wait.Until(t, func() error { _, err := os.Stat(filepath.Join(dir, "desired.json")); return err })
		})
	}
}

// TestDiskFailsWithinBlob: the request that meets the error ends, and the next one gets the blob.
func TestDiskFailsWithinBlob(t *testing.T) {
	for name, c := range map[string]struct {
		quota int64
		flag  int
	}{
		"writing a blob":   {flag: os.O_RDONLY},
		"reading a blob":   {flag: os.O_WRONLY},
		"writing a window": {quota: smallQuota, flag: os.O_RDONLY},
		"reading a window": {quota: smallQuota, flag: os.O_WRONLY},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			r := newRig(t, func(cfg *Config) { cfg.Dir, cfg.Quota, cfg.Parallel = dir, c.quota, 1 })
			d, blob := r.push(12 * mib)
			gate := make(chan struct{})
			r.setFault(func(*http.Request) registryserver.Fault { return registryserver.Fault{Wait: gate, At: 2 * mib} })
			first := make(chan answer, 1)
			go func() { first <- r.get(blobPath(d)) }()
			wait.For(t, "the client has a part", func() bool { return counted(t, r.mirror.metrics.SentBytes) >= 2*mib })
			reopenBlobs(t, dir, c.flag)
			close(gate)
			if got := wait.Receive(t, "the end of the first request", first); got.err == nil {
				t.Errorf("it has not failed: status %d, %d bytes", got.status, len(got.body))
			}
			r.expectBlob(d, blob)
			r.awaitDiskFailing(time.Now(), 1)
		})
	}
}

// TestStoredBlobIsUnreadable: a copy that can be neither read nor removed fails only one request.
func TestStoredBlobIsUnreadable(t *testing.T) {
	dir := t.TempDir()
	r := newRig(t, func(c *Config) { c.Dir = dir })
	d, blob := r.push(3 * mib)
	r.expectBlob(d, blob)
	holder, err := r.mirror.Blob(wait.Context(t), Repository{Upstream: "reg.example.com", Name: repoName}, d)
	if err != nil {
		t.Fatal(err)
	}
	defer holder.Close()
	copies, _ := filepath.Glob(filepath.Join(dir, "store", "blobs", "*", "data"))
	if err := os.Truncate(copies[0], 0); err != nil {
		t.Fatal(err)
	}
	r.get(blobPath(d)) // it meets the error
	r.expectBlob(d, blob)
	r.awaitDiskFailing(time.Now(), 1)
}

// TestSmallFilesWithoutDisk: manifests and tags come from memory, also while the registry is down.
func TestSmallFilesWithoutDisk(t *testing.T) {
	dir := t.TempDir()
	r := newRig(t, func(c *Config) { c.Dir, c.TagTTL = dir, time.Nanosecond })
	replaceByFile(t, filepath.Join(dir, "manifests"))
	pushed := r.pushTag("v1", "one")
	for _, status := range []int{0, http.StatusServiceUnavailable} {
		r.setFault(func(*http.Request) registryserver.Fault { return registryserver.Fault{Status: status} })
		for _, reference := range []string{"v1", pushed.Digest.String()} {
			if got := r.get(manifestPath(reference)); digest.FromBytes(got.body) != pushed.Digest {
				t.Errorf("%s, while the registry has the fault %d: status %d: %s", reference, status, got.status, got.body)
			}
		}
		r.mirror.manifestWriter.Wait()
		r.forgetAnswers()
	}
	r.awaitDiskFailing(time.Now(), 1)
}

// TestSignaturesWithoutDisk: which blobs are signatures follows from stored manifests.
func TestSignaturesWithoutDisk(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "mirror")
	replaceByFile(t, dir)
	s := newSignedRig(t, func(c *Config) { c.Dir = dir })
	s.signBoth(s.v1)
	s.finds(s.v1, nil, 1, 1)
}
