package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// host is a machine of the world: a network namespace with one address. A process that does nothing else keeps the
// namespace alive.
type host struct {
	name  string
	ip    string
	port  string // the router's end of its cable
	world *World
	hold  *Process
}

// Host is a machine of the world on which a test can start programs.
type Host struct {
	IP   string
	host *host
}

// AddHost adds a machine to the world.
func (w *World) AddHost(ctx context.Context, name string) (*Host, error) {
	h, err := w.newHost(ctx, name)
	if err != nil {
		return nil, err
	}
	w.extra++
	ip := w.cfg.Slot.hostIP(101, w.extra)
	return &Host{IP: ip, host: h}, h.cable(ctx, ip)
}

// Start starts a program on the machine, and returns when ready has no error.
func (h *Host) Start(ctx context.Context, name string, ready func(context.Context) error, argv ...string) (*Process, error) {
	p := &Process{
		Name: name, Log: h.host.path(name + ".log"), group: h.host.group(), ready: ready,
		command: func() []string { return h.host.inside(argv...) },
	}
	return p, p.Start(ctx)
}

// Listen listens at a free TCP port of the machine.
func (h *Host) Listen(ctx context.Context) (net.Listener, error) {
	return h.host.listen(ctx, h.IP+":0")
}

// Shape is like Node.Shape.
func (h *Host) Shape(ctx context.Context, rate string) error { return h.host.shape(ctx, rate) }

func (h *host) listen(ctx context.Context, address string) (l net.Listener, err error) {
	err = h.inNetwork(func() (err error) {
		l, err = (&net.ListenConfig{}).Listen(ctx, "tcp", address)
		return err
	})
	return l, err
}

// inNetwork calls do on a thread in the host's network namespace. The thread has to come back: it may be the main thread,
// which never ends, and whose namespace counts as that of the process. It would keep the host's network alive.
func (h *host) inNetwork(do func() error) error {
	enter := func(namespace *os.File) error { return unix.Setns(int(namespace.Fd()), unix.CLONE_NEWNET) }
	there, err := os.Open(fmt.Sprintf("/proc/%d/ns/net", h.hold.Pid()))
	if err != nil {
		return err
	}
	defer there.Close()
	runtime.LockOSThread()
	home, err := os.Open("/proc/thread-self/ns/net")
	if err != nil {
		runtime.UnlockOSThread()
		return err
	}
	defer home.Close()
	if err = enter(there); err == nil {
		err = do()
	}
	if back := enter(home); back != nil {
		return errors.Join(err, back) // the thread stays locked, so that no other goroutine uses it
	}
	runtime.UnlockOSThread()
	return err
}

// newHost creates a host that is not connected yet. Its processes are in a cgroup with its name. own are additional
// arguments of unshare.
func (w *World) newHost(ctx context.Context, name string, own ...string) (*host, error) {
	h := &host{name: name, world: w}
	if err := makeGroup(h.group()); err != nil {
		return nil, err
	}
	h.hold = &Process{
		Name: "the namespaces of " + name, Log: h.path("namespaces.log"), group: h.group(),
		command: func() []string { return append(append([]string{"unshare", "--net"}, own...), w.tool("pause")) },
	}
	return h, h.begin(ctx)
}

// begin starts the process that keeps the namespaces alive. It waits until unshare has created them and has executed
// that program.
func (h *host) begin(ctx context.Context) error {
	h.hold.ready = func(context.Context) error {
		raw, err := os.ReadFile(fmt.Sprintf("/proc/%d/comm", h.hold.cmd.Process.Pid))
		if is := strings.TrimSpace(string(raw)); err == nil && is != "pause" {
			err = errors.New("it is still " + is)
		}
		return err
	}
	if err := h.hold.Start(ctx); err != nil {
		return err
	}
	return h.run(ctx, "ip link set lo up")
}

func (h *host) group() string { return h.world.cfg.Slot.group() + "/hosts/" + h.name }

// path returns the path of a file in the host's folder.
func (h *host) path(elem ...string) string {
	return filepath.Join(append([]string{h.world.cfg.Dir, h.name}, elem...)...)
}

// inside returns the command that runs argv on the host.
func (h *host) inside(argv ...string) []string {
	return append([]string{"nsenter", "--target", strconv.Itoa(h.hold.Pid()), "--net", "--"}, argv...)
}

// run runs lines of words on the host.
func (h *host) run(ctx context.Context, lines ...string) error {
	for _, l := range lines {
		if err := run(ctx, h.inside(strings.Fields(l)...)...); err != nil {
			return fmt.Errorf("on %s: %w", h.name, err)
		}
	}
	return nil
}

// forward makes the host a router.
func (h *host) forward(ctx context.Context) error {
	return run(ctx, h.inside("/bin/sh", "-c", "echo 1 >/proc/sys/net/ipv4/ip_forward")...)
}

// connect creates the router, and connects this machine to it.
func (w *World) connect(ctx context.Context) error {
	var err error
	if w.net, err = w.newHost(ctx, "router"); err != nil {
		return err
	}
	s := w.cfg.Slot
	for _, l := range []string{
		"ip link add " + s.device() + " type veth peer name machine netns " + strconv.Itoa(w.net.hold.Pid()),
		"ip addr add " + s.machineIP() + "/16 dev " + s.device(),
		"ip addr add " + MachineIP + "/32 dev " + s.device(), // it stays as long as any world has it
		"ip link set " + s.device() + " up",
		"ip route add " + s.podRange(0, 0, 14) + " via " + s.routerIP(),
	} {
		if err := run(ctx, strings.Fields(l)...); err != nil {
			return fmt.Errorf("connect the machine to the network %s/16: %w", s.hostIP(0, 0), err)
		}
	}
	err = w.net.run(ctx,
		// Without an address of its own, a bridge takes the lowest MAC address of its ports. This address changes when
		// a node is killed. Hosts that remember the old one could then reach no Pod for up to a minute.
		"ip link add br0 address "+card(s.routerIP())+" type bridge",
		"ip addr add "+s.routerIP()+"/16 dev br0",
		"ip link set br0 up",
		"ip link set machine master br0 up",
		"ip route add "+MachineIP+" dev br0",
	)
	if err != nil {
		return err
	}
	return w.net.forward(ctx)
}

// cable connects the host to the router, and gives it an IP address.
func (h *host) cable(ctx context.Context, ip string) error {
	w := h.world
	w.hosts++
	h.ip, h.port = ip, fmt.Sprintf("port%d", w.hosts)
	err := w.net.run(ctx,
		// The MAC address follows from the IP address, so it stays the same after a power failure. Other hosts may
		// remember it.
		"ip link add "+h.port+" type veth peer name eth0 address "+card(ip)+" netns "+strconv.Itoa(h.hold.Pid()),
		"ip link set "+h.port+" master br0 up",
	)
	if err != nil {
		return err
	}
	return h.run(ctx,
		"ip addr add "+ip+"/16 dev eth0",
		"ip link set eth0 up",
		"ip route add default via "+w.cfg.Slot.routerIP(),
		"ip route add "+MachineIP+" dev eth0",
	)
}

// card returns a local unicast MAC address that contains an IPv4 address.
func card(ip string) string {
	b := netip.MustParseAddr(ip).As4()
	return fmt.Sprintf("02:00:%02x:%02x:%02x:%02x", b[0], b[1], b[2], b[3])
}

// shape limits the host's link to a rate in each direction, in the format of tc ("100mbit"). "" removes the limit.
func (h *host) shape(ctx context.Context, rate string) error {
	for _, end := range []struct {
		of  *host
		dev string
	}{{h, "eth0"}, {h.world.net, h.port}} {
		// There may be no limit yet to replace.
		_ = end.of.run(ctx, "tc qdisc del dev "+end.dev+" root")
		if rate == "" {
			continue
		}
		if err := end.of.run(ctx, "tc qdisc add dev "+end.dev+" root tbf rate "+rate+" burst 128k latency "+cmp.Or(h.world.LinkQueue, "50ms")); err != nil {
			return err
		}
	}
	return nil
}

// cut disconnects the host from the network, and mend connects it again.
func (h *host) cut(ctx context.Context) error {
	return h.world.net.run(ctx, "ip link set "+h.port+" down")
}

func (h *host) mend(ctx context.Context) error {
	return h.world.net.run(ctx, "ip link set "+h.port+" up")
}
