package test

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/ports"
	"github.com/shoal-project/shoal/internal/testkit/probe"
	"github.com/shoal-project/shoal/model"
	"github.com/shoal-project/shoal/tracker/client"
	"github.com/shoal-project/shoal/tracker/wire"
)

// region is a registry in this process, and a mirror, a tracker and nodes as separate processes with mutual TLS.
type region struct {
	t        *testing.T
	dir      string
	upstream *upstream
	tracker  *daemon
	mirror   *daemon
	nodes    []*daemon
	control  *client.Client
	yield    bool // new nodes slow down while Pods wait for CPU or disk
}

// daemon is a process that can be killed, and started again at the same address.
type daemon struct {
	r     *region
	name  string
	what  string // for which it logs that it is "listening"
	args  []string
	dir   string
	addr  string
	admin string
	also  map[string]string // its other addresses, by what it listens for
	disk  string            // shell command that mounts a disk at dir; "": none

	cmd       *exec.Cmd
	logs      *logBuffer
	gone      chan struct{}
	signalled bool // the test has sent it a signal
}

// logBuffer has the log of a process.
type logBuffer struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (b *logBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}

// newBareRegion starts a region without a tracker and nodes.
func newBareRegion(t *testing.T, change ...func(*registryserver.Config)) *region {
	t.Helper()
	r := &region{t: t, dir: t.TempDir(), upstream: newUpstream(t, nil, change...)}
	succeed(t, "certs", "init", filepath.Join(r.dir, "ca"))
	r.mirror = r.start("mirror", "mirror", "mirror", "mirror",
		"--dir", filepath.Join(r.dir, "mirror"), "--upstream", r.upstream.host+"=http://"+r.upstream.host)
	return r
}

// newRegion starts a region. change changes the configuration of the registry.
func newRegion(t *testing.T, nodes int, change ...func(*registryserver.Config)) *region {
	t.Helper()
	r := newBareRegion(t, change...)
	r.tracker = r.start("tracker", "tracker", "tracker", "tracker")
	for range nodes {
		r.addNode()
	}
	r.connect()
	return r
}

// connect lets the test speak to the tracker as a controller.
func (r *region) connect() {
	t := r.t
	t.Helper()
	bundle, err := certs.Load(r.issue("controller"))
	if err != nil {
		t.Fatal(err)
	}
	r.control, err = client.New(client.Config{URL: "https://" + r.tracker.addr, TLS: bundle.Client(certs.Tracker)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(r.control.Close)
}

// issue returns the folder with a new certificate.
func (r *region) issue(role string) string {
	r.t.Helper()
	dir := filepath.Join(r.dir, "certs", filepath.FromSlash(role))
	succeed(r.t, "certs", "issue", filepath.Join(r.dir, "ca"), dir, role)
	return dir
}

// addNode starts another node with its own loopback address.
func (r *region) addNode(flags ...string) *daemon {
	r.t.Helper()
	return r.addDisk("", flags...)
}

// addDisk is like addNode, with a separate disk for the folder of the node.
func (r *region) addDisk(disk string, flags ...string) *daemon {
	r.t.Helper()
	i := len(r.nodes) + 1
	name := fmt.Sprintf("n%d", i)
	args := append([]string{"--name", name, "--dir", filepath.Join(r.dir, name), "--mirror", "https://" + r.mirror.addr}, flags...)
	if !r.yield {
		args = append(args, "--no-yield") // otherwise it would slow down for the other processes of the test
	}
	if r.tracker != nil {
		args = append(args, "--tracker", "https://"+r.tracker.addr)
	}
	d := r.prepare(name, "swarm", "peer", "node/"+name, args...)
	d.addr = fmt.Sprintf("127.0.0.%d:%s", i+1, ports.Port(r.t))
	d.dir, d.disk = filepath.Join(r.dir, name), disk
	d.start()
	r.nodes = append(r.nodes, d)
	return d
}

func (r *region) start(name, what, command, role string, args ...string) *daemon {
	r.t.Helper()
	d := r.prepare(name, what, command, role, args...)
	d.start()
	return d
}

func (r *region) prepare(name, what, command, role string, args ...string) *daemon {
	r.t.Helper()
	d := &daemon{r: r, name: name, what: what, addr: "127.0.0.1:" + ports.Port(r.t)}
	d.args = append([]string{command, "--certs", r.issue(role)}, args...)
	return d
}

// start starts the daemon at the address of its last run, and waits until it listens.
func (d *daemon) start(flags ...string) {
	t := d.r.t
	t.Helper()
	cmd := shoal(t, append(append(d.args, "--listen", d.addr), flags...)...)
	if d.disk != "" {
		d.onOwnDisk(cmd)
	}
	stderr, err := cmd.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	logs, up, gone := &logBuffer{}, make(chan struct{}), make(chan struct{})
	d.cmd, d.logs, d.gone, d.admin, d.also, d.signalled = cmd, logs, gone, "", map[string]string{}, false
	go func() {
		defer close(gone)
		var addr string
		for lines := bufio.NewScanner(stderr); lines.Scan(); {
			logs.mu.Lock()
			logs.text.Write(append(lines.Bytes(), '\n'))
			logs.mu.Unlock()
			var l struct{ Msg, What, Addr string }
			if json.Unmarshal(lines.Bytes(), &l) != nil || l.Msg != "listening" || (addr != "" && d.admin != "") {
				continue
			}
			switch l.What {
			case d.what:
				addr = l.Addr
			case "admin":
				d.admin = l.Addr
			default:
				d.also[l.What] = l.Addr
			}
			if addr != "" && d.admin != "" {
				d.addr = addr
				close(up)
			}
		}
		_ = cmd.Wait()
	}()
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		<-gone
		if t.Failed() {
			t.Logf("%s:\n%s", d.name, logs)
		}
	})
	select {
	case <-up:
	case <-gone:
		t.Fatalf("%s ended:\n%s", d.name, logs)
	case <-t.Context().Done():
		t.Fatalf("%s does not listen:\n%s", d.name, logs)
	}
}

func (d *daemon) signal(sig syscall.Signal) {
	d.r.t.Helper()
	d.signalled = true
	if err := d.cmd.Process.Signal(sig); err != nil {
		d.r.t.Fatal(err)
	}
}

// endedUnexpectedly reports whether the daemon has ended although the test has sent it no signal.
func (d *daemon) endedUnexpectedly() bool {
	select {
	case <-d.gone:
		return !d.signalled
	default:
		return false
	}
}

// end sends a signal, waits for the end, and returns the exit code, or -1 if the signal has killed the process.
func (d *daemon) end(sig syscall.Signal) int {
	d.r.t.Helper()
	d.signal(sig)
	<-d.gone
	return d.cmd.ProcessState.ExitCode()
}

// get returns the answer for a path of the admin address.
func (d *daemon) get(path string) string {
	t := d.r.t
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+d.admin+path, nil)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK {
		t.Fatalf("%s: %s %v %s", path, resp.Status, err, text)
	}
	return string(text)
}

// status returns what a node says about its models on /status.
func (d *daemon) status() (p wire.Progress) {
	d.r.t.Helper()
	if err := json.Unmarshal([]byte(d.get("/status")), &p); err != nil {
		d.r.t.Fatal(err)
	}
	return p
}

// metric returns the sum of a metric over its labels.
func (d *daemon) metric(name string) int64 {
	d.r.t.Helper()
	v, err := probe.Metric(d.get("/metrics"), name)
	if err != nil {
		d.r.t.Fatal(err)
	}
	return int64(v)
}

// push pushes the files of dir as a tag, and returns the image.
func (r *region) push(dir, tag string, flags ...string) *model.Image {
	r.t.Helper()
	ref := r.upstream.host + "/models/m:" + tag
	r.upstream.Uncounted(func() {
		succeed(r.t, append([]string{"push", dir, ref, "--plain-http", "--state", filepath.Join(r.dir, "state")}, flags...)...)
	})
	image, err := model.Resolve(r.t.Context(), openRepository(r.t, ref), tag)
	if err != nil {
		r.t.Fatal(err)
	}
	return image
}

// setDesired sets the images that all nodes should have.
func (r *region) setDesired(tags ...string) {
	r.t.Helper()
	var d wire.Desired
	for _, tag := range tags {
		d.Models = append(d.Models, wire.DesiredModel{Name: tag, Reference: r.upstream.host + "/models/m:" + tag, AllNodes: true})
	}
	if err := r.control.SetDesired(r.t.Context(), d); err != nil {
		r.t.Fatal(err)
	}
}

// until waits until ok returns true. The test fails if a node ends unexpectedly, or if its time is up.
func (r *region) until(what string, ok func() bool) {
	r.t.Helper()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	deadline, has := r.t.Deadline()
	for !ok() {
		for _, n := range r.nodes {
			if n.endedUnexpectedly() {
				r.t.Fatalf("%s: not reached, because %s has ended unexpectedly", what, n.name)
			}
		}
		select {
		case <-tick.C:
		case <-r.t.Context().Done():
			r.t.Fatalf("%s: not reached", what)
		}
		if has && time.Until(deadline) < 20*time.Second {
			r.t.Fatalf("%s: not reached in time", what)
		}
	}
}

// reference returns the reference of the image that push has pushed as tag.
func (r *region) reference(tag string) string { return r.upstream.host + "/models/m:" + tag }

// report returns the last report of a node on an image, or the zero value if there is none.
func (r *region) report(node *daemon, tag string) wire.ModelProgress {
	all, err := r.control.Progress(r.t.Context())
	if err != nil {
		return wire.ModelProgress{} // the tracker may be down
	}
	for _, p := range all {
		for _, m := range p.Models {
			if p.Node == node.name && m.Name == tag {
				return m
			}
		}
	}
	return wire.ModelProgress{}
}

// tree returns the folder in which the node makes the files of an image available.
func (d *daemon) tree(image *model.Image) string {
	return filepath.Join(d.data(), "models", image.Manifest.Digest.Encoded())
}

// awaitFiles waits until the image is available on the nodes, and compares every file.
func (r *region) awaitFiles(image *model.Image, files map[string][]byte, nodes ...*daemon) {
	r.t.Helper()
	for _, n := range nodes {
		r.until(n.name+" has the model", func() bool {
			_, err := os.Stat(n.tree(image))
			return err == nil
		})
		checkTree(r.t, n.tree(image), files)
	}
}

// awaitReady waits until the node reports the image as ready.
func (r *region) awaitReady(node *daemon, tag string) wire.ModelProgress {
	r.t.Helper()
	var m wire.ModelProgress
	r.until(node.name+" reports "+tag+" as ready", func() bool {
		m = r.report(node, tag)
		return m.State == "Ready"
	})
	return m
}

// held is a layer of which the registry sends only the first heldFrom bytes until release.
type held struct {
	layer   model.Layer
	release func()
}

// heldFrom is the beginning of the mirror's second range request.
const heldFrom = 8 << 20

// holdLargestLayer stops the registry in the middle of the largest layer.
func (r *region) holdLargestLayer(image *model.Image) held {
	var h held
	for _, l := range image.Layers {
		if l.Size > h.layer.Size {
			h.layer = l
		}
	}
	gate := make(chan struct{})
	h.release = sync.OnceFunc(func() { close(gate) })
	r.t.Cleanup(h.release)
	r.upstream.set(func(req *http.Request) registryserver.Fault {
		var from int64
		_, err := fmt.Sscanf(req.Header.Get("Range"), "bytes=%d-", &from)
		if err == nil && from >= heldFrom && strings.HasSuffix(req.URL.Path, h.layer.Digest.String()) {
			return registryserver.Fault{Wait: gate}
		}
		return registryserver.Fault{}
	})
	return h
}

// awaitHeldPart waits until the nodes have everything that the registry sends before release, and returns the number of bytes.
func (r *region) awaitHeldPart(image *model.Image, h held, tag string, nodes ...*daemon) int64 {
	r.t.Helper()
	piece := model.PieceLength(h.layer.Size)
	var want int64
	for _, l := range image.Layers {
		want += l.Size
	}
	want -= h.layer.Size - heldFrom/piece*piece
	for _, n := range nodes {
		r.until(fmt.Sprintf("%s has %d bytes", n.name, want), func() bool { return r.report(n, tag).Bytes >= want })
	}
	return want
}

func imageSize(image *model.Image) (sum int64) {
	for _, l := range image.Layers {
		sum += l.Size
	}
	return sum
}
