package hub

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/controller/internal/relay"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/draft"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/source/remote"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
)

// This file has what TestTeamHistories imitates: a model hub with a slow link, and the way from the
// relay to one node. test/e2e has the same with real processes.

const (
	// sourceRate is in bytes per second, for each request. The node asks for nodeRange bytes at a time.
	sourceRate = 1 << 20
	nodeRange  = 2 << 20
)

// hubModel is a repository with one commit.
type hubModel struct {
	files   []model.File
	content map[string][]byte
	isGated bool
	sent    atomic.Int64
	isDown  *atomic.Bool
}

func newHubModel(id, shards, shardSize int, isDown *atomic.Bool) *hubModel {
	m := &hubModel{content: map[string][]byte{}, isDown: isDown}
	for i := range shards {
		name, content := fmt.Sprintf("weights-%d.bin", i), bytes.Repeat([]byte{0x80}, shardSize)
		copy(content[1:], fmt.Sprint(id, i))
		m.content[name] = content
		m.files = append(m.files, model.File{Path: name, Size: int64(shardSize), Checksum: digest.FromBytes(content).String()})
	}
	return m
}

func (m *hubModel) size() int64 { return int64(len(m.files)) * m.files[0].Size }

type hubDown struct{ error }

func (hubDown) MayPass() bool { return true }

// hubLogin is a hubModel as one namespace has opened it.
type hubLogin struct {
	*hubModel
	hasToken bool
}

func (hubLogin) Revision() string { return commitName(1) }
func (hubLogin) KeptBytes() int64 { return 0 }

func (l hubLogin) List(context.Context) ([]model.File, error) {
	if l.isDown.Load() {
		return nil, hubDown{errors.New("the model hub is down")}
	}
	return l.files, nil
}

func (l hubLogin) OpenRange(ctx context.Context, path string, offset, n int64, _ remote.PauseFunc) (io.ReadCloser, error) {
	if l.isGated && !l.hasToken {
		return nil, errors.New("the model is gated")
	}
	content := bytes.NewReader(l.content[path][offset:][:n])
	return io.NopCloser(readFunc(func(p []byte) (int, error) {
		if _, err := l.List(ctx); err != nil {
			return 0, err
		}
		n, err := content.Read(p[:min(len(p), sourceRate/4)])
		l.sent.Add(int64(n))
		if stopped := retry.Sleep(ctx, time.Duration(n)*time.Second/sourceRate); stopped != nil {
			return 0, stopped
		}
		return n, err
	})), nil
}

type readFunc func([]byte) (int, error)

func (f readFunc) Read(p []byte) (int, error) { return f(p) }

func (l hubLogin) Open(ctx context.Context, path string, offset int64, _ readahead.Caller) (io.ReadCloser, error) {
	return l.OpenRange(ctx, path, offset, int64(len(l.content[path]))-offset, nil)
}

func (l hubLogin) Probe(ctx context.Context, _, path string, _ remote.PauseFunc) error {
	content, err := l.OpenRange(ctx, path, 0, 1, nil)
	if err == nil {
		_, err = io.ReadAll(content)
	}
	return err
}

// draftNode is a cluster with one node, which fetches all drafts at once, and keeps its bytes.
type draftNode struct {
	*oneCluster
	relay atomic.Pointer[relay.Relay]
	// isCutOff means that the mirror or the tracker is away, and isDown that the node's peer is.
	isCutOff, isDown atomic.Bool

	state    sync.Mutex
	fetching map[string]bool              // by reference
	whole    map[string]map[string][]byte // the same, and by path
}

func (n *draftNode) has(reference string) map[string][]byte {
	n.state.Lock()
	defer n.state.Unlock()
	return n.whole[reference]
}

// Replica adds the state of a draft.
func (n *draftNode) Replica(ctx context.Context, cluster, name string) (*shoalv1alpha1.ModelReplica, error) {
	r, err := n.oneCluster.Replica(ctx, cluster, name)
	if err != nil || !draft.Is(r.Spec.Reference) {
		return r, err
	}
	r.Status.Draft = shoalv1alpha1.DraftFetching
	if n.has(r.Spec.Reference) != nil {
		r.Status.Draft = shoalv1alpha1.DraftDelivered
	} else if n.isCutOff.Load() {
		r.Status.DraftProblem = "the mirror is away"
	}
	return r, nil
}

// begin starts to fetch a draft, unless the node has done that.
func (n *draftNode) begin(ctx context.Context, reference string, running *sync.WaitGroup) {
	n.state.Lock()
	defer n.state.Unlock()
	if !n.fetching[reference] {
		n.fetching[reference] = true
		running.Go(func() { n.fetch(ctx, reference) })
	}
}

func (n *draftNode) fetch(ctx context.Context, reference string) {
	var manifest ocispec.Manifest
	if json.Unmarshal(n.get(ctx, reference, "manifests/"+draft.DigestIn(reference).String(), ""), &manifest) != nil {
		return // the test has ended
	}
	files := map[string][]byte{}
	for _, l := range manifest.Layers {
		content := make([]byte, 0, l.Size)
		for at := int64(0); at < l.Size && ctx.Err() == nil; at = int64(len(content)) {
			span := fmt.Sprintf("bytes=%d-%d", at, min(at+nodeRange, l.Size)-1)
			content = append(content, n.get(ctx, reference, "blobs/"+l.Digest.String(), span)...)
		}
		files[l.Annotations["org.cncf.model.filepath"]] = content
	}
	n.state.Lock()
	defer n.state.Unlock()
	n.whole[reference] = files
}

// get asks the relay as a mirror does, until that sends some bytes or ctx ends.
func (n *draftNode) get(ctx context.Context, reference, path, span string) []byte {
	id, _, _ := strings.Cut(reference, ".")
	mirror := &x509.Certificate{URIs: []*url.URL{{Scheme: "spiffe", Host: "shoal", Path: "/mirror"}}}
	for ; ctx.Err() == nil; _ = retry.Sleep(ctx, time.Second) {
		if n.isCutOff.Load() || n.isDown.Load() {
			continue
		}
		req, answer := httptest.NewRequestWithContext(ctx, http.MethodGet, relay.Path+id+"/files/"+path, nil), httptest.NewRecorder()
		req.TLS = &tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{{mirror}}}
		req.Header.Set("Range", span)
		func() {
			defer func() { // as a server does for an answer that breaks off
				if cause := recover(); cause != nil && cause != http.ErrAbortHandler { //nolint:errorlint // it is not wrapped
					panic(cause)
				}
			}()
			n.relay.Load().ServeHTTP(answer, req)
		}()
		if answer.Code < http.StatusMultipleChoices {
			return answer.Body.Bytes()
		}
	}
	return nil
}

// open is Drafts.OpenOnNode. It waits for a minute, as nodefiles.Reader does.
func (n *draftNode) open(ctx context.Context, reference, path string, offset, _ int64) (io.ReadCloser, error) {
	for range 60 {
		if files := n.has(reference); files != nil && !n.isDown.Load() {
			return io.NopCloser(bytes.NewReader(files[path][offset:])), retry.Sleep(ctx, time.Second)
		}
		if err := retry.Sleep(ctx, time.Second); err != nil {
			return nil, err
		}
	}
	return nil, errors.New("no node has the draft")
}
