//go:build linux

// Package network tests what real peers say about a faulty network or setup. Each peer has a network namespace of its
// own. make test-long runs it, as root and with nftables.
package network

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/shoal-project/shoal/internal/testkit/testbed"
	"github.com/shoal-project/shoal/internal/testkit/testbed/program"
	"github.com/shoal-project/shoal/internal/testkit/testbed/regiontest"
	"github.com/shoal-project/shoal/internal/testkit/tier"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/tracker/wire"
)

// TestMain sets these in the private namespaces.
var (
	shoal string
	bed   *testbed.Bed
)

// adding is held while a host is added to the bed. hosts counts them.
var (
	adding sync.Mutex
	hosts  int
)

func TestMain(m *testing.M) {
	code, err := run(context.Background(), m)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		code = 1
	}
	os.Exit(code)
}

func run(ctx context.Context, m *testing.M) (code int, err error) {
	switch {
	case !tier.IsLong() || os.Geteuid() != 0:
		return m.Run(), nil
	case testbed.RunDir() == "":
		return testbed.Isolate(ctx, os.TempDir(), "shoal-network")
	}
	if err := testbed.PrepareMounts(false); err != nil {
		return 0, err
	}
	if shoal, err = program.Shoal(ctx, testbed.RunDir()); err != nil {
		return 0, err
	}
	if bed, err = testbed.New(ctx, ""); err != nil {
		return 0, err
	}
	return m.Run(), nil
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// region has a tracker on a host of its own. It needs no model, so its mirror does not run.
type region struct {
	*regiontest.Region
	t *testing.T
}

func newRegion(t *testing.T) region {
	t.Helper()
	if bed == nil {
		t.Skip("needs root: run make test-long")
	}
	t.Parallel()
	r := region{&regiontest.Region{Shoal: shoal, Dir: t.TempDir()}, t}
	t.Cleanup(r.Close)
	h := r.newHost()
	r.NewMirror("mirror").On(h.Place, h.IP)
	must(t, r.NewTracker().On(h.Place, h.IP).Start(wait.Context(t)))
	return r
}

func (r region) newHost() *testbed.Host {
	r.t.Helper()
	adding.Lock()
	defer adding.Unlock()
	hosts++
	h, err := bed.Host(wait.Context(r.t), fmt.Sprint("host", hosts), "a", "")
	must(r.t, err)
	r.runOn(h, "ip", "link", "set", "eth0", "gso_max_segs", "1") // so that a filter sees the real size of packets
	return h
}

func (r region) runOn(h *testbed.Host, args ...string) {
	r.t.Helper()
	must(r.t, h.Output(wait.Context(r.t), nil, args...))
}

// newNode prepares a peer on a host.
func (r region) newNode(name string, h *testbed.Host, flags ...string) *regiontest.Daemon {
	n := r.NewNode(name, append(flags, regiontest.NoYield)...).On(h.Place, h.IP)
	n.SetFlag("--dir", filepath.Join(r.Dir, h.Name))
	return n
}

// desired returns the output of shoal desired.
func (r region) desired() string {
	r.t.Helper()
	certs, err := r.Certs(wait.Context(r.t), "controller")
	must(r.t, err)
	out, err := r.Tracker.Place.Command(shoal, "desired", "--tracker", r.Tracker.URL(), "--certs", certs).CombinedOutput()
	must(r.t, err)
	return string(out)
}

// awaitProblem waits until a node's status, its log and shoal desired show a problem with all of the words.
func (r region) awaitProblem(n *regiontest.Daemon, reason string, words ...string) {
	r.t.Helper()
	wait.Until(r.t, func() error {
		status, err := n.Status(wait.Context(r.t))
		if err != nil {
			return err
		}
		for _, text := range []string{fmt.Sprint(status.Problems), n.Log(), r.desired()} {
			if slices.ContainsFunc(append(words, reason), func(word string) bool { return !strings.Contains(text, word) }) {
				return fmt.Errorf("want %s with %q in: %s", reason, words, text)
			}
		}
		return nil
	})
}

func (r region) awaitNoProblem() {
	r.t.Helper()
	wait.Until(r.t, func() error {
		if out := r.desired(); strings.Contains(out, "PROBLEM") {
			return errors.New(out)
		}
		return nil
	})
}

func TestNodesThatCannotShare(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		filtered   int // the node that filters what it receives
		rule, want string
		gossip     bool
	}{
		"a tunnel":                  {0, "meta length > 1355 drop", "MTU", false},
		"a tunnel, with gossip":     {0, "meta length > 1355 drop", "MTU", true},
		"jumbo frames to the node":  {0, "meta length > 8900 drop", "MTU", true},
		"jumbo frames to the other": {1, "meta length > 8900 drop", "MTU", true},
		"a closed port":             {1, "tcp dport 7072 drop", "allow TCP 7072", false},
		"resets":                    {1, "tcp dport 7072 tcp flags psh reject with tcp reset", "then reset", false},
		"resets, with gossip":       {1, "tcp dport 7072 tcp flags psh reject with tcp reset", "then reset", true},
		"resets after some data":    {1, "tcp dport 7072 ct bytes > 300000 reject with tcp reset", "then reset", false},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRegion(t)
			both := []*testbed.Host{r.newHost(), r.newHost()}
			r.runOn(both[tt.filtered], "nft", fmt.Sprintf(
				"table inet t { chain c { type filter hook input priority 0; ip saddr %s %s; }; }",
				both[1-tt.filtered].IP, tt.rule))
			keys := r.Path("gossip.keys")
			must(t, os.WriteFile(keys, []byte(strings.Repeat("A", 43)+"=\n"), 0o600))
			for i, h := range both {
				n := r.newNode(fmt.Sprint("n", i), h)
				if tt.gossip { // the tracker names no neighbour in another zone, so gossip has to find the fault
					n.Args = append(n.Args, "--zone", h.Name, "--gossip", h.IP+":7076", "--gossip-keys", keys, "--join", both[0].IP+":7076")
				}
				must(t, n.Start(wait.Context(t)))
			}
			r.awaitProblem(r.Nodes[0], wire.ProblemPeersUnreachable, "7072/TCP of n1", tt.want)
			r.runOn(both[tt.filtered], "nft", "delete table inet t")
			r.awaitNoProblem()
		})
	}
}

func TestUselessAddress(t *testing.T) {
	r := newRegion(t)
	for i, listen := range []string{"127.0.0.1:7072", "0.0.0.0:7072"} {
		n := r.newNode(fmt.Sprint("n", i), r.newHost())
		n.Listen = listen
		must(t, n.Start(wait.Context(t)))
		r.awaitProblem(n, wire.ProblemListenAddress, "--listen")
	}
}

func TestTwoMachinesWithOneName(t *testing.T) {
	r := newRegion(t)
	first, second := r.newNode("n1", r.newHost()), r.newNode("n1", r.newHost())
	must(t, first.Start(wait.Context(t)))
	must(t, second.Start(wait.Context(t)))
	for _, n := range r.Nodes {
		r.awaitProblem(n, wire.ProblemDuplicateName, first.Listen, second.Listen)
	}
	second.Kill()
	r.awaitNoProblem()
}
