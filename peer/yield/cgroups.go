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

// Meter measures how much the Pods stall. The Governor calls it once for each sample, from one goroutine.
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
	// maxCgroups limits the files that are read for a sample. The kubelet itself allows 110 Pods.
	maxCgroups = 512
)

// cgroups reads the pressure files of all cgroups, except for those that contain this process or a Pod of Shoal.
type cgroups struct {
	roots      []string
	self       process
	kubeletDir string // may be ""

	includesSelf bool // the search for this process's cgroup has given up, so its own stalls may count
	hasShoalPods bool // with pressure files, so other Pods would have them, too

	own       map[string]string // this process's cgroup, by root; "" if it is not below that root
	readers   map[string]*cgroupReader
	sinceScan time.Duration

	ownFile  string        // the CPU pressure of this process's cgroup; "" if that is not known
	ownTotal time.Duration // in that file, at the last call of readStarved
}

// cgroupReader reads the pressure files of one cgroup.
type cgroupReader struct {
	pod    pod
	files  [resources]*os.File
	totals [resources]time.Duration
	buf    [256]byte // a pressure file has about 130 bytes
}

// newCgroups returns a reader for the cgroups in pods, which need not exist, and for those in named, which must.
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

// read returns the cgroups with their stalls since the last call. ok is false if Pods cannot be measured.
func (c *cgroups) read(elapsed time.Duration) (pods []*pod, ok bool) {
	if c.sinceScan += elapsed; c.sinceScan >= scanInterval {
		c.sinceScan = 0
		c.scan()
	}
	for dir, r := range c.readers {
		var err error
		if r.pod.stalls, err = r.readStalls(elapsed); err != nil { // the Pod was deleted
			r.close()
			delete(c.readers, dir)
			continue
		}
		pods = append(pods, &r.pod)
	}
	return pods, len(pods) > 0 || c.hasShoalPods
}

// readStarved returns the share of the time since the last call in which this process wanted a CPU and had none. That is
// 0 if it is not known, as before Linux 5.13.
func (c *cgroups) readStarved(elapsed time.Duration) float64 {
	text, _ := os.ReadFile(c.ownFile)
	before := c.ownTotal
	c.ownTotal, _ = parseTotal(text, "full")
	return min(max(0, float64(c.ownTotal-before)/float64(elapsed)), 1)
}

// scan opens new cgroups, and closes those that were removed.
func (c *cgroups) scan() {
	found := map[string]bool{}
	c.hasShoalPods = false
	for _, root := range c.roots {
		if _, err := os.Stat(root); err != nil {
			continue
		}
		own, ok := c.own[root]
		if !ok {
			own, ok = c.self.findCgroup(root, maxWalk)
			c.own[root], c.includesSelf = own, c.includesSelf || !ok
		}
		if own != "" {
			c.ownFile = filepath.Join(own, CPU.String()+".pressure")
		}
		shoal := shoalPods(root, c.kubeletDir)
		if len(shoal) > 0 {
			_, err := os.ReadFile(filepath.Join(shoal[0], CPU.String()+".pressure"))
			c.hasShoalPods = c.hasShoalPods || err == nil
		}
		for _, dir := range cgroupsBeside(root, append(shoal, own)) {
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
		total, err := parseTotal(r.buf[:n], "some")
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

// cgroupsBeside returns the smallest set of cgroups that covers everything below root except the cgroups in `own`.
// Example: for the root kubepods and own kubepods/burstable/shoal, it returns kubepods/besteffort and all others in
// kubepods/burstable. If none of own is below root, it returns root.
func cgroupsBeside(root string, own []string) (dirs []string) {
	root = filepath.Clean(root)
	if slices.Contains(own, root) {
		return nil
	}
	if !slices.ContainsFunc(own, func(dir string) bool { return strings.HasPrefix(dir, root+string(filepath.Separator)) }) {
		return []string{root}
	}
	for _, child := range children(root) {
		dirs = append(dirs, cgroupsBeside(child, own)...)
	}
	return dirs
}

// children returns the cgroups in a cgroup. One that was removed has none.
func children(dir string) (dirs []string) {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if e.IsDir() {
			dirs = append(dirs, filepath.Join(dir, e.Name()))
		}
	}
	return dirs
}
