package yield

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// Meter measures how much the Pods stall. The Governor calls it once in each interval, from one goroutine.
type Meter interface {
	// Stalls returns the stalls since the last call. `elapsed` is the time since that call. The error is ErrNoPressure
	// if there is nothing to measure.
	Stalls(elapsed time.Duration) (Stalls, error)
}

// ErrNoPressure means that a Meter finds nothing to measure.
var ErrNoPressure = errors.New("no pressure to read")

const (
	// scanInterval is how often the Governor looks for Pods that were created or deleted.
	scanInterval = 5 * time.Second
	// maxCgroups limits the files that are read in an interval. The kubelet itself allows 110 Pods.
	maxCgroups = 512
)

// cgroups is a Meter. It reads the pressure files of all cgroups except for those that contain this process.
type cgroups struct {
	roots []string
	self  process

	includesSelf bool // the search for this process's cgroup has given up, so its own stalls may count

	own       map[string]string // this process's cgroup, by root; "" if it is not below that root
	readers   map[string]*cgroupReader
	sinceScan time.Duration
}

// cgroupReader reads the pressure files of one cgroup.
type cgroupReader struct {
	files  [resources]*os.File
	totals [resources]time.Duration
	buf    [256]byte // a pressure file has about 130 bytes
}

// newCgroups returns a Meter for the cgroups in pods, which need not exist, and for those in named, which must.
func newCgroups(pods, named []string) (*cgroups, error) {
	for _, dir := range named {
		if _, err := os.Stat(filepath.Join(dir, CPU.String()+".pressure")); err != nil {
			return nil, fmt.Errorf("yield to %s: it has to be a cgroup of the v2 hierarchy, on a kernel with pressure accounting (psi=1): %w", dir, err)
		}
	}
	return &cgroups{
		roots: slices.Concat(pods, named), self: thisProcess(),
		own: map[string]string{}, readers: map[string]*cgroupReader{}, sinceScan: scanInterval,
	}, nil
}

// Stalls implements Meter. For each resource, it returns the stalls of the cgroup that stalls most.
func (c *cgroups) Stalls(elapsed time.Duration) (worst Stalls, err error) {
	if c.sinceScan += elapsed; c.sinceScan >= scanInterval {
		c.sinceScan = 0
		c.scan()
	}
	if len(c.readers) == 0 {
		return worst, ErrNoPressure
	}
	for dir, r := range c.readers {
		stalls, err := r.readStalls(elapsed)
		if err != nil { // the Pod was deleted
			r.close()
			delete(c.readers, dir)
			continue
		}
		for i := range worst {
			worst[i] = max(worst[i], stalls[i])
		}
	}
	return worst, nil
}

// scan opens new cgroups, and closes those that were removed.
func (c *cgroups) scan() {
	found := map[string]bool{}
	for _, root := range c.roots {
		if _, err := os.Stat(root); err != nil {
			continue
		}
		own, ok := c.own[root]
		if !ok {
			own, ok = c.self.findCgroup(root, maxWalk)
			c.own[root], c.includesSelf = own, c.includesSelf || !ok
		}
		for _, dir := range cgroupsBeside(root, own) {
			if len(found) < maxCgroups {
				found[dir] = true
			}
		}
	}
	for dir, r := range c.readers {
		if !found[dir] {
			r.close()
			delete(c.readers, dir)
		}
	}
	for dir := range found {
		if c.readers[dir] != nil {
			continue
		}
		if r, err := openCgroup(dir); err == nil {
			c.readers[dir] = r
		}
	}
}

// Close closes all files.
func (c *cgroups) Close() {
	for dir, r := range c.readers {
		r.close()
		delete(c.readers, dir)
	}
}

func openCgroup(dir string) (*cgroupReader, error) {
	r := new(cgroupReader)
	for i := range r.files {
		f, err := os.Open(filepath.Join(dir, Resource(i).String()+".pressure"))
		if err != nil {
			r.close()
			return nil, err
		}
		r.files[i] = f
	}
	if _, err := r.readStalls(time.Second); err != nil { // this sets the totals for the next call
		r.close()
		return nil, err
	}
	return r, nil
}

// readStalls returns the stalls since the last call. The kernel computes new totals for each read from the start of a
// file. If the kernel was booted with psi=0, the files exist, and the error is EOPNOTSUPP.
func (r *cgroupReader) readStalls(elapsed time.Duration) (s Stalls, err error) {
	for i, f := range r.files {
		n, err := f.ReadAt(r.buf[:], 0)
		if n == 0 && err != nil {
			return s, err
		}
		total, err := parseTotal(r.buf[:n])
		if err != nil {
			return s, err
		}
		if elapsed > 0 {
			s[i] = min(max(0, (total-r.totals[i]).Seconds()/elapsed.Seconds()), 1)
		}
		r.totals[i] = total
	}
	return s, nil
}

func (r *cgroupReader) close() {
	for _, f := range r.files {
		if f != nil {
			f.Close()
		}
	}
}

// cgroupsBeside returns the smallest set of cgroups that covers everything below root except the cgroup `own`. Example:
// for the root kubepods and own kubepods/burstable/shoal, it returns kubepods/besteffort and all others in
// kubepods/burstable. If own is not below root, it returns root.
func cgroupsBeside(root, own string) []string {
	rel, err := filepath.Rel(root, own)
	if own == "" || err != nil || !filepath.IsLocal(rel) {
		return []string{root}
	}
	var dirs []string
	at := root
	for name := range strings.SplitSeq(rel, string(filepath.Separator)) {
		if name == "." {
			break
		}
		entries, err := os.ReadDir(at)
		if err != nil {
			break
		}
		for _, e := range entries {
			if e.IsDir() && e.Name() != name {
				dirs = append(dirs, filepath.Join(at, e.Name()))
			}
		}
		at = filepath.Join(at, name)
	}
	return dirs
}
