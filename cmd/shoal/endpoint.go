//go:build linux

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/sync/errgroup"

	"github.com/shoal-project/shoal/internal/daemon"
	"github.com/shoal-project/shoal/peer/endpoint"
	"github.com/shoal-project/shoal/tracker/wire"
)

// endpointFlags let the containerd of the node pull images through the peer.
type endpointFlags struct {
	listen     string
	certsDir   string
	registries []string
	root       string
	stay       time.Duration
	toml       string

	configured atomic.Bool // the hosts.toml files are written
	watch      endpoint.Watch
}

const (
	containerdCerts    = "/etc/containerd/certs.d"
	containerdTOML     = "/etc/containerd/config.toml"
	containerdTOMLHelp = "configuration of containerd, to check whether containerd reads the folder of --containerd-config"
)

func (f *endpointFlags) register(fl *pflag.FlagSet) {
	fl.StringVar(&f.certsDir, "containerd-config", "", "folder with containerd's configuration of registries, usually "+containerdCerts+": write hosts.toml files there, so that containerd pulls images through the peer")
	fl.StringArrayVar(&f.registries, "containerd-registry", nil, "registry, as in image references, whose images containerd pulls through the peer (repeatable; default: "+endpoint.Default+", all registries without a folder of their own)")
	fl.StringVar(&f.root, "containerd-root", "/var/lib/containerd", "root folder of containerd. When containerd has stored a layer, the peer replaces its own copy by a hard link to containerd's file, or deletes its own copy if the two folders are in different mounts")
	fl.DurationVar(&f.stay, "containerd-stay", 10*time.Minute, "how long the peer keeps its copy of a layer after the last use, for other nodes that pull the same image")
	fl.StringVar(&f.toml, "containerd-toml", containerdTOML, containerdTOMLHelp)
	fl.StringVar(&f.listen, "containerd-listen", "127.0.0.1:7073", "loopback IP:PORT for containerd")
}

// problems returns why containerd does not pull through the peer.
func (f *endpointFlags) problems() []wire.Problem {
	message, before := f.watch.Problem()
	if message == "" {
		return nil
	}
	return []wire.Problem{{Reason: "ContainerdConfig", Message: message, ContainerdBefore: before}}
}

// ready returns an error until containerd can pull through the peer. Without --containerd-config, it always returns
// nil.
func (f *endpointFlags) ready() error {
	if f.certsDir != "" && !f.configured.Load() {
		return fmt.Errorf("containerd is not configured yet: there is no hosts.toml in %s", f.certsDir)
	}
	return nil
}

// run serves containerd until ctx ends. It returns at once without --containerd-config.
func (f *endpointFlags) run(ctx context.Context, d *daemon.Daemon, node endpoint.Node) error {
	if f.certsDir == "" {
		return nil
	}
	host, _, err := net.SplitHostPort(f.listen)
	ip := net.ParseIP(host)
	if err != nil || ip == nil || !ip.IsLoopback() {
		return fmt.Errorf("--containerd-listen %q: want a loopback IP:PORT, such as 127.0.0.1:7073", f.listen)
	}
	cfg := endpoint.Config{Node: node, Registries: f.registries, Registerer: d.Metrics, Logger: d.Log}
	if slices.Contains(f.registries, endpoint.Default) {
		cfg.Registries = nil // all
	}
	handler, err := endpoint.New(cfg)
	if err != nil {
		return err
	}
	hosts := endpoint.Hosts{Dir: f.certsDir}
	if err := hosts.MakeDir(); err != nil {
		return err
	}
	id, err := endpoint.NewIdentity(hosts.IdentityDir(), ip)
	if err != nil {
		return err
	}
	l, err := d.Bind(ctx, "containerd", f.listen)
	if err != nil {
		return err
	}
	if err := f.configure(d, hosts, l.Addr().String(), id); err != nil {
		return errors.Join(err, l.Close())
	}
	f.watch.File, f.watch.Dir, f.watch.Registerer, f.watch.Logger = f.toml, f.certsDir, d.Metrics, d.Log
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return f.watch.Run(ctx) })
	group.Go(func() error { return d.Serve(ctx, l, id.ServerTLS(), handler) })
	return group.Wait()
}

// configure writes the hosts.toml files, so that containerd asks the endpoint at address first.
func (f *endpointFlags) configure(d *daemon.Daemon, hosts endpoint.Hosts, address string, id *endpoint.Identity) error {
	registries := f.registries
	if len(registries) == 0 {
		registries = []string{endpoint.Default}
	}
	for _, r := range registries {
		if err := hosts.Install(r, "https://"+address, id); err != nil {
			return err
		}
		d.Log.Info("containerd pulls through this peer", "registry", r, "folder", f.certsDir)
	}
	f.configured.Store(true)
	if err := id.RemoveOthers(); err != nil {
		d.Log.Warn("identities of earlier runs could not be removed", "error", err)
	}
	return nil
}

func checkCommand() *cobra.Command {
	var certsDir, file string
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "check",
		Short: "Check whether containerd reads the folder in which shoal peer writes",
		Long: `Check whether containerd reads the folder in which shoal peer writes hosts.toml files, and say what to do if it does not. The
exit code is 0 if it does.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			c, err := endpoint.ReadContainerd(file)
			if err != nil {
				return err
			}
			ok, message := c.Reads(certsDir)
			if asJSON {
				if err := json.NewEncoder(cmd.OutOrStdout()).Encode(map[string]any{"reads": ok, "message": message}); err != nil {
					return err
				}
			} else if ok {
				fmt.Fprintln(cmd.OutOrStdout(), message)
			}
			if !ok {
				return errors.New(message)
			}
			return nil
		},
	}
	cmd.Flags().StringVar(&certsDir, "containerd-config", containerdCerts, "folder with containerd's configuration of registries")
	cmd.Flags().StringVar(&file, "containerd-toml", containerdTOML, containerdTOMLHelp)
	cmd.Flags().BoolVar(&asJSON, "json", false, "print one JSON object")
	return cmd
}
