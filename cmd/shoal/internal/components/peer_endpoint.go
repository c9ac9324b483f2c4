//go:build linux

package components

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"github.com/spf13/pflag"
	"golang.org/x/sync/errgroup"

	"github.com/shoal-project/shoal/cmd/shoal/internal/daemon"
	"github.com/shoal-project/shoal/peer/endpoint"
	"github.com/shoal-project/shoal/tracker/wire"
)

// containerdFiles say where containerd's configuration is. The peer, its check and its uninstall share them.
type containerdFiles struct {
	certsDir, toml, hostRoot string
}

const containerdTOML = "/etc/containerd/config.toml"

func (f *containerdFiles) register(fl *pflag.FlagSet, certsDir, purpose string) {
	fl.StringVar(&f.certsDir, "containerd-config", certsDir, "folder with containerd's configuration of registries, or "+endpoint.Auto+" for the folders of its config_path"+purpose)
	fl.StringVar(&f.toml, "containerd-toml", containerdTOML, "configuration of containerd, which says what folders it reads")
	fl.StringVar(&f.hostRoot, "host-root", "", "in a container: folder below which the paths of --containerd-config and --containerd-toml are mounted, such as /host")
}

// endpointFlags let the containerd of the node pull images through the peer.
type endpointFlags struct {
	containerdFiles
	listen     string
	registries []string
	root       string
	socket     string
	stay       time.Duration

	watch     endpoint.Watch
	listenErr atomic.Pointer[error] // why the endpoint does not listen
}

func (f *endpointFlags) register(fl *pflag.FlagSet) {
	f.containerdFiles.register(fl, "", ": write hosts.toml files there, so that containerd pulls images through the peer")
	fl.StringArrayVar(&f.registries, "containerd-registry", nil, "registry, as in image references, whose images containerd pulls through the peer, or "+endpoint.Default+" for those without a folder of their own (repeatable; default: all)")
	fl.StringVar(&f.root, "containerd-root", "/var/lib/containerd", "root folder of containerd. When containerd has stored a layer, the peer replaces its own copy by a hard link to containerd's file, or deletes its own copy if the two folders are in different mounts")
	fl.StringVar(&f.socket, "containerd-socket", "", "socket of containerd, such as /run/containerd/containerd.sock: link the files of image volumes into its snapshots")
	fl.DurationVar(&f.stay, "containerd-stay", 10*time.Minute, "how long the peer keeps its copy of a layer after the last use, for other nodes that pull the same image")
	fl.StringVar(&f.listen, "containerd-listen", "127.0.0.1:7073", "loopback IP:PORT for containerd")
}

// problems returns why containerd does not pull through the peer.
func (f *endpointFlags) problems() []wire.Problem {
	if err := f.listenErr.Load(); err != nil {
		return []wire.Problem{{Reason: endpoint.ReasonHosts, Message: fmt.Sprintf("the peer cannot listen for containerd (%v): "+
			"free the port, give the peer another --containerd-listen, or set peer.containerd.configure=false. "+
			"Volumes with models work in any case", *err)}}
	}
	var all []wire.Problem
	for _, p := range f.watch.Problems() {
		all = append(all, wire.Problem{Reason: p.Reason, Message: p.Message, ContainerdSince: p.Since, ContainerdBefore: p.Before})
	}
	return all
}

// serves reports whether containerd pulls from a registry through the peer.
func (f *endpointFlags) serves(host string) bool {
	all := len(f.registries) == 0 || slices.Contains(f.registries, endpoint.Default)
	bypassed := f.listenErr.Load() != nil ||
		slices.ContainsFunc(f.watch.Problems(), func(p endpoint.Problem) bool { return p.Bypasses(host) })
	return f.certsDir != "" && (all || slices.Contains(f.registries, host)) && !bypassed
}

// ready returns an error until the peer has configured containerd, or knows why it cannot. Without --containerd-config,
// it always returns nil.
func (f *endpointFlags) ready() error {
	if f.certsDir != "" && !f.watch.Checked() && f.listenErr.Load() == nil {
		return errors.New("containerd is not configured yet")
	}
	return nil
}

// run serves containerd until ctx ends. It returns at once without --containerd-config. nodeAddr is the IP:port
// at which other nodes reach this one.
func (f *endpointFlags) run(ctx context.Context, d *daemon.Daemon, node endpoint.Node, nodeAddr string) error {
	if f.certsDir == "" {
		return nil
	}
	host, _, err := net.SplitHostPort(f.listen)
	ip := net.ParseIP(host)
	if err != nil || ip == nil || !ip.IsLoopback() {
		return fmt.Errorf("--containerd-listen %q: want a loopback IP:PORT, such as 127.0.0.1:7073", f.listen)
	}
	for _, r := range f.registries {
		if err := endpoint.CheckRegistry(r); err != nil {
			return fmt.Errorf("--containerd-registry: %w", err)
		}
	}
	main, _ := netip.ParseAddrPort(nodeAddr) // without it, the interfaces have the addresses
	addresses, ips := endpoint.NodeAddresses(main.Addr()), []net.IP{ip}
	for _, address := range addresses {
		ips = append(ips, address.AsSlice())
	}
	id, err := endpoint.CreateIdentity(ips...)
	if err != nil {
		return err
	}
	l := f.bind(ctx, d)
	if l == nil {
		return nil
	}
	defer l.Close()
	_, port, _ := net.SplitHostPort(l.Addr().String())
	group, ctx := errgroup.WithContext(ctx)
	w := &f.watch
	cfg := endpoint.Config{Node: node, Registries: f.registries, Registerer: d.Metrics, Logger: d.Log}
	cfg.Routes = endpoint.RoutesConfig{
		Addresses: addresses, Lookup: net.DefaultResolver.LookupNetIP, Write: w.WriteRoutes,
		Listen: func(ip netip.Addr, h http.Handler) (string, error) { // a request calls this, so the group still runs
			route, err := d.Bind(ctx, "containerd", net.JoinHostPort(ip.String(), port))
			if err != nil {
				return "", err
			}
			group.Go(func() error { return d.Serve(ctx, route, id.ServerTLS(), h) })
			return "https://" + route.Addr().String(), nil
		},
	}
	if slices.Contains(f.registries, endpoint.Default) {
		cfg.Registries = nil // all
	}
	handler, err := endpoint.New(cfg)
	if err != nil {
		return err
	}
	w.File, w.Dir, w.Root, w.Registerer, w.Logger = f.toml, f.certsDir, f.hostRoot, d.Metrics, d.Log
	w.Target = &endpoint.Target{Address: "https://" + l.Addr().String(), Identity: id, Registries: f.registries, Routes: handler.Routes()}
	group.Go(func() error { return w.Run(ctx) })
	group.Go(func() error { return d.Serve(ctx, l, id.ServerTLS(), handler) })
	return group.Wait()
}

// bindInterval is how often the peer tries a port that another program uses.
const bindInterval = 5 * time.Second

// bind waits until it can listen for containerd. It returns nil if ctx ends first.
func (f *endpointFlags) bind(ctx context.Context, d *daemon.Daemon) net.Listener {
	for {
		l, err := d.Bind(ctx, "containerd", f.listen)
		if err == nil {
			f.listenErr.Store(nil)
			return l
		}
		if f.listenErr.Swap(&err) == nil {
			d.Log.Warn("containerd does not pull through Shoal", "error", err)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(bindInterval):
		}
	}
}
