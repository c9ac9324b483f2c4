package regiontest

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"

	"github.com/shoal-project/shoal/internal/testkit/ports"
	"github.com/shoal-project/shoal/internal/testkit/testbed/program"
)

// NoYield is the flag for nodes that share their CPUs. Without it, each takes the other processes
// for Pods, and slows down.
const NoYield = "--no-yield"

// Daemon is a process of a region. After its end, it can start again at the same address. Changes
// of Place, Command and Args apply to the next start.
type Daemon struct {
	*program.Program // the last run; nil before the first

	Name    string
	Dir     string // the data of a mirror or node
	Listen  string // its address; set by On, or else by the first Start
	Place   program.Place
	Command []string // the program, after any wrappers such as taskset
	Args    []string

	region   *Region
	identity string // of its certificate; "" if it has none
	listener string // the name of Listen in its log
	loopback string // its IP address on this machine
	port     string // on a host of its own
}

func (r *Region) add(d *Daemon, args ...string) *Daemon {
	d.region, d.Place, d.Command, d.Args = r, r.Place, []string{r.Shoal}, args
	if d.identity != "" {
		d.Args = append(d.Args, r.tlsFlag(d.identity))
		if r.Profiling {
			d.Args = append(d.Args, "--pprof")
		}
	}
	r.daemons = append(r.daemons, d)
	return d
}

// NewTracker prepares r.Tracker.
func (r *Region) NewTracker() *Daemon {
	r.Tracker = &Daemon{Name: "tracker", identity: "tracker", listener: "tracker", port: "7070"}
	return r.add(r.Tracker, "tracker")
}

// NewMirror prepares a mirror. It becomes r.Mirror if that is nil.
func (r *Region) NewMirror(name string, flags ...string) *Daemon {
	d := &Daemon{Name: name, Dir: r.Path(name), identity: "mirror", listener: "mirror", port: "7071"}
	r.Mirror = cmp.Or(r.Mirror, d)
	return r.add(d, append([]string{"mirror", "--dir", d.Dir}, flags...)...)
}

// Upstream returns the flag with which a mirror reads the registry at addr without TLS.
func Upstream(addr string) string { return "--upstream=" + addr + "=http://" + addr }

// NewNode prepares a peer, and adds it to r.Nodes. It uses r.Mirror, and r.Tracker if there is one.
// Both must have their addresses.
func (r *Region) NewNode(name string, flags ...string) *Daemon {
	d := &Daemon{Name: name, Dir: r.Path(name), identity: "node/" + name, listener: "swarm", port: "7072"}
	d.loopback = fmt.Sprint("127.0.0.", len(r.Nodes)+2) // peers ban each other by IP address
	r.Nodes = append(r.Nodes, d)
	args := []string{"peer", "--name", name, "--dir", d.Dir, "--mirror", r.Mirror.URL()}
	if r.Tracker != nil {
		args = append(args, "--tracker", r.Tracker.URL())
	}
	return r.add(d, append(args, flags...)...)
}

// On moves the daemon to a host of its own with this IP address, and returns it.
func (d *Daemon) On(host program.Place, ip string) *Daemon {
	d.Place, d.Listen = host, net.JoinHostPort(ip, d.port)
	return d
}

// SetFlag replaces the argument that follows a flag in Args.
func (d *Daemon) SetFlag(flag, value string) { d.Args[slices.Index(d.Args, flag):][1] = value }

// URL returns the URL of Listen.
func (d *Daemon) URL() string { return d.region.URL(d.Listen) }

// Start starts the daemon, and waits until it listens. flags apply only to this run.
func (d *Daemon) Start(ctx context.Context, flags ...string) error {
	if d.identity != "" {
		if _, err := d.region.Certs(ctx, d.identity); err != nil {
			return err
		}
	}
	if d.Listen == "" {
		port, err := ports.Reserve(ctx, 1)
		if err != nil {
			return err
		}
		d.Listen = net.JoinHostPort(cmp.Or(d.loopback, "127.0.0.1"), strconv.Itoa(port[0]))
	}
	args := slices.Concat(d.Command, d.Args, []string{"--listen", d.Listen}, flags)
	p, err := d.Place.Start(ctx, d.listener, args...)
	if err != nil {
		return fmt.Errorf("start %s: %w", d.Name, err)
	}
	d.Program = p
	return nil
}
