// Package busy measures Shoal on a node whose CPU has other work: how much a transfer delays a server,
// how long a pull takes, and how much CPU an idle peer takes. Run it with make bench-busy, as root.
package busy

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"oras.land/oras-go/v2"
	"oras.land/oras-go/v2/registry/remote"

	"github.com/shoal-project/shoal/internal/registryserver"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/testkit/testbed/program"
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
	b               *testing.B
	place           program.Place
	dir             string
	registry        string // HOST:PORT
	tracker, mirror string // URLs
	nodes           map[string]*program.Program
}

func newRegion(b *testing.B) *region {
	r := &region{b: b, dir: b.TempDir(), nodes: map[string]*program.Program{}}
	registry, err := registryserver.New(registryserver.Config{Dir: b.TempDir()})
	check(b, err)
	ended := make(chan error, 1)
	go func() { ended <- registry.Run(b.Context()) }()
	b.Cleanup(func() { check(b, <-ended) })
	r.registry = registry.Addr().String()
	r.run("certs", "init", filepath.Join(r.dir, "ca"))
	r.tracker = "https://" + r.start("tracker", "tracker", "tracker", "--listen", "127.0.0.1:0").Addr()
	r.mirror = "https://" + r.start("mirror", "mirror", "mirror", "--listen", "127.0.0.1:0",
		"--dir", b.TempDir(), "--upstream", r.registry+"=http://"+r.registry).Addr()
	return r
}

func (r *region) run(args ...string) {
	check(r.b, r.place.Output(r.b.Context(), nil, append([]string{shoal}, args...)...))
}

func (r *region) issue(role string) string {
	dir := filepath.Join(r.dir, "certs", role)
	r.run("certs", "issue", filepath.Join(r.dir, "ca"), dir, role)
	return dir
}

func (r *region) start(listener, role string, args ...string) *program.Program {
	p, err := r.place.Start(r.b.Context(), listener, append(append([]string{shoal}, args...), "--certs", r.issue(role))...)
	check(r.b, err)
	r.b.Cleanup(p.Kill)
	return p
}

func (r *region) addNode(name string, flags ...string) {
	r.nodes[name] = r.start("swarm", "node/"+name, append([]string{
		"peer", "--name", name, "--dir", r.b.TempDir(), "--listen", fmt.Sprintf("127.0.0.%d:0", len(r.nodes)+2),
		"--tracker", r.tracker, "--mirror", r.mirror,
	}, flags...)...)
}

func (r *region) reference(tag string) string { return r.registry + "/models/m:" + tag }

// deliver desires an image on nodes, and returns when the last of them has it.
func (r *region) deliver(tag string, nodes ...string) {
	r.desire([]string{tag}, nodes...)
	r.awaitReady(nodes[len(nodes)-1], tag)
}

// desire replaces the desired set.
func (r *region) desire(tags []string, nodes ...string) {
	set := "models:\n"
	for _, tag := range tags {
		set += fmt.Sprintf("- {name: %s, reference: %q, nodes: [%s]}\n", tag, r.reference(tag), strings.Join(nodes, ", "))
	}
	file := filepath.Join(r.dir, "desired.yaml")
	check(r.b, os.WriteFile(file, []byte(set), 0o644))
	r.run("desired", file, "--tracker", r.tracker, "--certs", r.issue("controller"))
}

func (r *region) awaitReady(node string, tags ...string) {
	r.until(func() bool {
		select {
		case <-r.nodes[node].Done():
			r.b.Fatalf("%s has ended: %v\n%s", node, r.nodes[node].Err(), r.nodes[node].LastLines())
		default:
		}
		_, ready := r.nodes[node].ReadyAfter(tags)
		return ready
	})
}

func (r *region) until(done func() bool) {
	for !done() {
		check(r.b, retry.Sleep(r.b.Context(), 20*time.Millisecond))
	}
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
	pushed, err := oras.PushBytes(r.b.Context(), repo, "application/octet-stream", content)
	check(r.b, err)
	return pushed.Digest
}
