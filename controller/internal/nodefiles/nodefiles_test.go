package nodefiles

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer"
	"github.com/shoal-project/shoal/peer/peertest"
	"github.com/shoal-project/shoal/peer/swarm"
	"github.com/shoal-project/shoal/peer/transfer"
	"github.com/shoal-project/shoal/tracker/wire"
)

const someDraft = "id.drafts.shoal.internal/files@sha256:1"

var content = bytes.Repeat([]byte("0123456789abcdefg"), 20_000)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// certificates returns those of a node and of the controller of the cluster "hub".
func certificates(t *testing.T) (node, controller *certs.Bundle) {
	ca, nodeDir, controllerDir := t.TempDir(), t.TempDir(), t.TempDir()
	err := errors.Join(certs.CreateCA(ca),
		certs.Issue(ca, nodeDir, certs.Identity{Role: certs.Node, Name: "n1", Cluster: "hub"}),
		certs.Issue(ca, controllerDir, certs.Identity{Role: certs.Controller, Cluster: "hub"}))
	if err != nil {
		t.Fatal(err)
	}
	return must(certs.Load(nodeDir)), must(certs.Load(controllerDir))
}

func readAll(t *testing.T, r *Reader, reference, path string, offset, size int) ([]byte, error) {
	f, err := r.Open(wait.Context(t), reference, path, int64(offset), int64(size))
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(f)
}

// addHolder starts a stand-in for a node, and reports it to the tracker.
func addHolder(r *peertest.Region, handler http.HandlerFunc) {
	web := httptest.NewServer(handler)
	r.T.Cleanup(web.Close)
	reportHolder(r, web.Listener.Addr().(*net.TCPAddr))
}

func reportHolder(r *peertest.Region, addr *net.TCPAddr) {
	name := "n" + strconv.Itoa(addr.Port)
	report := wire.Progress{Node: name, Unused: []string{wire.ImageID(someDraft)}, Sender: wire.Sender{Run: name, Addr: addr.String()}}
	if err := r.NewClient().Report(wait.Context(r.T), report); err != nil {
		r.T.Fatal(err)
	}
}

func sendAll(w http.ResponseWriter, r *http.Request) {
	http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(content))
}

// sendSome promises the rest of content, and sends at most n bytes.
func sendSome(w http.ResponseWriter, r *http.Request, n int) {
	var offset int
	fmt.Sscanf(r.Header.Get("Range"), "bytes=%d-", &offset)
	w.Header().Set("Content-Length", strconv.Itoa(len(content)-offset))
	w.WriteHeader(http.StatusPartialContent)
	w.Write(content[offset:min(offset+n, len(content))])
	http.NewResponseController(w).Flush()
}

// TestReadFromPeer begins to read while the peer still fetches the draft.
func TestReadFromPeer(t *testing.T) {
	t.Parallel()
	r, dir, files := peertest.NewRegion(t), t.TempDir(), peertest.RawFiles()
	files["empty"], files["odd dir/a+b&c%.txt"] = nil, content
	reference := r.PushDraft(files)
	r.DesireModels(wire.DesiredModel{Name: "m", Reference: reference, AllNodes: true})
	node, controller := certificates(t)
	port := must(swarm.New(swarm.Config{
		Listener: must(net.Listen("tcp", "127.0.0.1:0")), Cluster: func() string { return node.Identity().Cluster },
		ServerTLS: node.Server(certs.Node, certs.Controller), ClientTLS: node.Client(certs.Node),
		Logger: slog.New(slog.DiscardHandler),
	}))
	disk := peertest.OpenStore(t, dir, 0)
	upstreams := map[string]transfer.Upstream{peertest.DraftHost: {Host: r.Host(), PlainHTTP: true}}
	p := must(peer.New(peer.Config{
		Name: "n1", Store: disk, Swarm: port, Tracker: r.NewClient(), Dir: filepath.Join(dir, "node"),
		Registries: transfer.Registries{Upstreams: upstreams},
	}))
	done := make(chan error, 1)
	go func() { done <- p.Run(t.Context()) }()
	t.Cleanup(func() {
		if err := errors.Join(wait.Receive(t, "the end of the peer", done), port.Close(), disk.Close()); err != nil {
			t.Error(err)
		}
	})

	reader := &Reader{Tracker: r.Control, TLS: controller.Client(certs.Node), patience: wait.Patience}
	for path, want := range files {
		for _, offset := range []int{0, len(want) / 2, len(want)} {
			if got, err := readAll(t, reader, reference, path, offset, len(want)); err != nil || !bytes.Equal(got, want[offset:]) {
				t.Errorf("%s from %d: %d bytes, %v", path, offset, len(got), err)
			}
		}
	}
}

func TestReadContinues(t *testing.T) {
	t.Parallel()
	breaks := func(w http.ResponseWriter, r *http.Request) { sendSome(w, r, 50_001) }
	stalls := func(w http.ResponseWriter, r *http.Request) {
		sendSome(w, r, 200_001)
		<-r.Context().Done()
	}
	refuses := func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusForbidden) }
	ignoresRange := func(w http.ResponseWriter, _ *http.Request) { w.Write(content) }
	for name, holders := range map[string][]http.HandlerFunc{
		"the only node breaks off": {breaks},
		"the only node stalls":     {stalls},
		"most nodes are useless":   {breaks, refuses, http.NotFound, http.NotFound, ignoresRange},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := peertest.NewRegion(t)
			for _, h := range holders {
				addHolder(r, h)
			}
			reader := &Reader{Tracker: r.Control, stall: 200 * time.Millisecond}
			defer func() { reader.transport.CloseIdleConnections() }() // ends the last stalled handler
			if got, err := readAll(t, reader, someDraft, "f", 7, len(content)); err != nil || !bytes.Equal(got, content[7:]) {
				t.Errorf("%d bytes, %v", len(got), err)
			}
		})
	}
}

func TestFilesAreSpread(t *testing.T) {
	t.Parallel()
	r := peertest.NewRegion(t)
	var asked [2]atomic.Bool
	for i := range asked {
		addHolder(r, func(w http.ResponseWriter, req *http.Request) { asked[i].Store(true); sendAll(w, req) })
	}
	reader := &Reader{Tracker: r.Control}
	wait.For(t, "a request to each node", func() bool {
		must(readAll(t, reader, someDraft, "f", 0, len(content)))
		return asked[0].Load() && asked[1].Load()
	})
}

// TestFailureIsRemembered: only the first file waits for a node.
func TestFailureIsRemembered(t *testing.T) {
	t.Parallel()
	r := peertest.NewRegion(t)
	reader := &Reader{Tracker: r.Control, patience: time.Millisecond}
	read := func() error {
		_, err := readAll(t, reader, someDraft, "f", 0, len(content))
		return err
	}
	age := func() { reader.drafts.at[someDraft] = time.Now().Add(-skipFor) }
	if err := read(); !errors.Is(err, errNoHolder) {
		t.Fatal(err)
	}
	reader.patience = time.Hour
	age()
	if err := read(); !errors.Is(err, errNoHolder) {
		t.Fatalf("a single round: %v", err)
	}
	addHolder(r, sendAll)
	reader.drafts.at[someDraft] = time.Now().Add(time.Hour) // recent on a machine of any speed
	if read() == nil {
		t.Error("a node is asked right after the failure")
	}
	age()
	if err := read(); err != nil || len(reader.drafts.at) > 0 {
		t.Errorf("later: %v, failures %v", err, reader.drafts.at)
	}
}

func TestAnswersWithoutBytesAreNoProgress(t *testing.T) {
	t.Parallel()
	r := peertest.NewRegion(t)
	addHolder(r, func(w http.ResponseWriter, req *http.Request) { sendSome(w, req, 0) })
	reader := &Reader{Tracker: r.Control, patience: time.Millisecond}
	if _, err := readAll(t, reader, someDraft, "f", 0, len(content)); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Error(err)
	}
}

// TestRefusalEndsTheWait: the port of an earlier release accepts only nodes and mirrors.
func TestRefusalEndsTheWait(t *testing.T) {
	t.Parallel()
	r := peertest.NewRegion(t)
	node, controller := certificates(t)
	l := must(net.Listen("tcp", "127.0.0.1:0"))
	port := must(swarm.New(swarm.Config{Listener: l, ServerTLS: node.Server(certs.Node, certs.Mirror), ClientTLS: node.Client()}))
	defer port.Close()
	reportHolder(r, l.Addr().(*net.TCPAddr))
	reader := &Reader{Tracker: r.Control, TLS: controller.Client(certs.Node), patience: time.Hour}
	if _, err := readAll(t, reader, someDraft, "f", 0, len(content)); !errors.Is(err, errRefused) {
		t.Error(err)
	}
}

func TestEndedContextIsNoFailure(t *testing.T) {
	t.Parallel()
	r := peertest.NewRegion(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	addHolder(r, func(http.ResponseWriter, *http.Request) { cancel() })
	reader := &Reader{Tracker: r.Control}
	if _, err := reader.Open(ctx, someDraft, "f", 0, 1); !errors.Is(err, context.Canceled) || len(reader.drafts.at) > 0 {
		t.Errorf("%v, failures %v", err, reader.drafts.at)
	}
}
