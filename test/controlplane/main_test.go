// Package controlplane tests the API and the controllers of Shoal on real API servers, without nodes and without root.
// Run it with make test-controlplane. It needs the programs of make tools in the folder SHOAL_TOOLS, and skips its
// tests without them.
package controlplane

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/client-go/discovery"
	"k8s.io/client-go/discovery/cached/memory"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/restmapper"

	"github.com/shoal-project/shoal/internal/testkit/scratch"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/test/cluster"
)

var tools = os.Getenv("SHOAL_TOOLS")

const (
	crds     = "../../charts/shoal/files/crds"
	examples = "../../examples"
	docs     = "../../docs"
)

// server is an API server with a client for its administrator.
type server struct {
	dynamic.Interface
	control    *cluster.ControlPlane
	kubeconfig string
	kinds      meta.RESTMapper
	dir        string       // has the files of control
	state      *preparation // in which the test has got it
}

// connect returns the server of a control plane.
func connect(c *cluster.ControlPlane) *server {
	known := memory.NewMemCacheClient(discovery.NewDiscoveryClientForConfigOrDie(c.Config()))
	return &server{
		Interface: dynamic.NewForConfigOrDie(c.Config()), control: c, kubeconfig: c.Kubeconfig(cluster.Admin),
		kinds: restmapper.NewShortcutExpander(restmapper.NewDeferredDiscoveryRESTMapper(known), known, nil),
	}
}

// install installs the CRDs, as a user would.
func (s *server) install(t *testing.T) {
	t.Helper()
	s.kubectl(t, "apply", "--server-side", "-f", crds)
	s.kubectl(t, "wait", "--for=condition=Established", "crd", "--all")
}

// deleteCRDs deletes the CRDs with these names, or all if there is no name, and waits until they are gone.
//
// It lists their objects first, which starts the API server's cache for them. Without that cache, the server's cleanup
// fails. If its retry then meets a conflict, the next one comes after five minutes (apiextensions-apiserver,
// crd_finalizer.go).
func (s *server) deleteCRDs(t *testing.T, names ...string) {
	t.Helper()
	if len(names) == 0 {
		names = strings.Fields(s.get(t, "crd", "--output=jsonpath={.items[*].metadata.name}"))
	}
	// A list in chunks would be answered without the cache.
	s.kubectl(t, "get", strings.Join(names, ","), "--all-namespaces", "--chunk-size=0")
	s.kubectl(t, append([]string{"delete", "crd"}, names...)...)
}

// startServer starts an API server that has these objects. It is released at the end of the test.
func startServer(t *testing.T, objects cluster.Snapshot) *server {
	t.Helper()
	if tools == "" {
		t.Skip("SHOAL_TOOLS is not set: run make test-controlplane")
	}
	dir, err := os.MkdirTemp("", "shoal-server-") //nolint:usetesting // later tests may use it, too
	succeed(t, err)
	c, err := cluster.RestoreControlPlane(within(t), tools, dir, objects)
	if err != nil {
		t.Fatal(errors.Join(err, os.RemoveAll(dir)))
	}
	s := connect(c)
	s.dir = dir
	releaseLast(t, s)
	return s
}

func (s *server) stop() error { return errors.Join(s.control.Stop(), os.RemoveAll(s.dir)) }

// kubectl runs kubectl and returns its output. An error fails the test.
func (s *server) kubectl(t *testing.T, args ...string) string {
	t.Helper()
	out, err := s.try(t, args...)
	if err != nil {
		t.Fatalf("kubectl %v: %v\n%s", args, err, out)
	}
	return out
}

// try returns the output of kubectl, and whether it failed.
func (s *server) try(t *testing.T, args ...string) (string, error) {
	t.Helper()
	cache := filepath.Join(filepath.Dir(s.kubeconfig), "kubectl")
	if s.state == &bare { // its tests install and replace CRDs
		cache = scratch.Dir(t)
	}
	args = append([]string{"--kubeconfig", s.kubeconfig, "--cache-dir", cache}, args...)
	out, err := toolCommand(t, "kubectl", args...).CombinedOutput()
	return string(out), err
}

// prints waits until the output of kubectl contains a text.
func (s *server) prints(t *testing.T, want string, args ...string) {
	t.Helper()
	await(t, func() string {
		if out, err := s.try(t, args...); err != nil || !strings.Contains(out, want) {
			return fmt.Sprintf("kubectl %v prints %q, want %q", args, out, want)
		}
		return ""
	})
}

// toolCommand returns a command for a short run of a program of make tools. With one thread and less
// garbage collection, a start of kubectl takes 30 % less CPU time.
func toolCommand(t *testing.T, name string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(within(t), filepath.Join(tools, name), args...)
	cmd.Env = append(os.Environ(), "GOMAXPROCS=1", "GOGC=off", "GOMEMLIMIT=512MiB")
	return cmd
}

// within returns a context that ends after wait.Patience.
func within(t *testing.T) context.Context { return wait.Context(t) }

// await repeats a check until it returns "". Many tests wait at the same time, so a shorter pause would
// keep a CPU busy.
func await(t *testing.T, wrong func() string) {
	t.Helper()
	succeed(t, wait.PollEvery(within(t), 250*time.Millisecond, func(context.Context) error {
		if why := wrong(); why != "" {
			return errors.New(why)
		}
		return nil
	}))
}
