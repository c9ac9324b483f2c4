// Package busy measures Shoal on a node whose CPU has other work: how much a transfer delays a server,
// how long a pull takes, and how much CPU an idle peer takes. Run it with make bench-busy, as root.
package busy

import (
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"oras.land/oras-go/v2"
	"oras.land/oras-go/v2/registry/remote"

	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/testbed/regiontest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/tracker/wire"
)

const shoal = "../../bin/shoal"

func TestMain(m *testing.M) {
	name := os.Getenv(helperEnv)
	if name == "" {
		os.Exit(m.Run())
	}
	if err := runHelper(name, os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, name+":", err)
		os.Exit(1)
	}
}

func check(b *testing.B, err error) {
	b.Helper()
	if err != nil {
		b.Fatal(err)
	}
}

// region is a registry in this process, and a tracker, a mirror and nodes with mutual TLS.
type region struct {
	*regiontest.Region
	b        *testing.B
	registry string // HOST:PORT
}

// patience ends a push or a delivery that hangs. A large model takes long on a node that yields.
const patience = 30 * time.Minute

func newRegion(b *testing.B) *region {
	registry, stop, err := regiontest.StartRegistry(b.Context(), registryserver.Config{Dir: b.TempDir()})
	check(b, err)
	b.Cleanup(func() { check(b, stop()) })
	r := &region{&regiontest.Region{Shoal: shoal, Dir: b.TempDir()}, b, registry.Addr().String()}
	b.Cleanup(r.Close)
	check(b, r.StartTracker(b.Context()))
	check(b, r.NewMirror("mirror", regiontest.Upstream(r.registry)).Start(b.Context()))
	return r
}

func (r *region) run(args ...string) { check(r.b, r.Run(wait.Within(r.b, patience), args...)) }

func (r *region) addNode(name string, flags ...string) {
	check(r.b, r.NewNode(name, flags...).Start(r.b.Context()))
}

func (r *region) node(name string) *regiontest.Daemon {
	return r.Nodes[slices.IndexFunc(r.Nodes, func(n *regiontest.Daemon) bool { return n.Name == name })]
}

func (r *region) reference(tag string) string { return r.registry + "/models/m:" + tag }

// deliver desires an image on nodes, and returns when the last of them has it.
func (r *region) deliver(tag string, nodes ...string) {
	r.desire([]string{tag}, nodes...)
	r.awaitReady(nodes[len(nodes)-1], tag)
}

// desire replaces the desired set.
func (r *region) desire(tags []string, nodes ...string) {
	var set wire.Desired
	for _, tag := range tags {
		set.Models = append(set.Models, wire.DesiredModel{Name: tag, Reference: r.reference(tag), Nodes: nodes})
	}
	check(r.b, r.Control.SetDesired(r.b.Context(), set))
}

func (r *region) awaitReady(node string, tags ...string) {
	_, err := regiontest.AwaitModels(wait.Within(r.b, patience), 20*time.Millisecond, tags, r.node(node))
	check(r.b, err)
}

// pushBlob pushes size random bytes. Another seed results in other bytes.
func (r *region) pushBlob(size int64, seed ...byte) digest.Digest {
	var key [32]byte
	copy(key[:], seed)
	content := make([]byte, size)
	_, _ = rand.NewChaCha8(key).Read(content) // never fails
	repo, err := remote.NewRepository(r.reference("any"))
	check(r.b, err)
	repo.PlainHTTP = true
	pushed, err := oras.PushBytes(wait.Within(r.b, patience), repo, "application/octet-stream", content)
	check(r.b, err)
	return pushed.Digest
}
