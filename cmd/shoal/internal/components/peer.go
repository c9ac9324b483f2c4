//go:build linux

package components

import (
	"context"
	"errors"
	"os"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/shoal-project/shoal/cmd/shoal/internal/cli"
	"github.com/shoal-project/shoal/cmd/shoal/internal/daemon"
	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/peer"
	"github.com/shoal-project/shoal/peer/csi"
	"github.com/shoal-project/shoal/peer/swarm"
)

type peerFlags struct {
	daemon.Daemon
	name, zone, rack string
	dir, kubeletDir  string
	previousDirs     []string
	registryPod      string
	tracker          string
	mirrors          []string
	upstreams        []string
	quota            cli.Size
	keepFree         cli.KeepFree
	maxRefetchWait   time.Duration
	layers           int
	maxSelected      int
	scrub            time.Duration
	models, adopt    []string
	signaturePolicy  string
	allInMemory      bool
	alwaysHashLayers bool
	memory           cli.Size
	reserve          reserveFlags
	gossip           gossipFlags
	yield            yieldFlags
	endpoint         endpointFlags

	settings *certs.SettingsFollower // nil without --issuer
	previous *peer.PreviousFolders
	running  running
}

// running has the components that are called by components created before them. For example, the governor is created
// before the swarm, but asks the swarm how many bytes it has transferred. A pointer is nil until its component exists.
type running struct {
	swarm  atomic.Pointer[swarm.Client]
	peer   atomic.Pointer[peer.Peer]
	driver atomic.Pointer[csi.Driver]
	finder atomic.Pointer[gossipFinder]
}

// PeerCommand returns shoal peer.
func PeerCommand() *cobra.Command {
	f := peerFlags{Daemon: daemon.Daemon{Name: "peer"}, keepFree: cli.KeepFree{Bytes: cli.GiB}}
	host, _ := os.Hostname() // without a host name, --name is needed
	cmd := &cobra.Command{
		Use:   "peer",
		Short: "Run the peer of a node, which downloads and shares the models that the node should have",
		Long: `Run the peer of a node. It downloads the models that the node should have from the region's mirror and from other peers,
and stores them as files below DIR/models. It also sends them to other peers.

With --gossip, peers find each other without a tracker, or while the tracker is down. If the mirror does not deliver, a peer
can read from the registries of --upstream.

With --containerd-config, the containerd of the node pulls its images through the peer. The registry still decides who can have
an image, and containerd asks the registry itself whenever the peer has no answer. "shoal peer check" says whether containerd
uses this configuration, and "shoal peer uninstall" removes it.

With --kubelet-dir, Pods can mount models: the peer is the CSI driver csi.shoal.dev, and registers itself with the kubelet.
This needs root and CAP_SYS_ADMIN.`,
		Example: "  shoal peer --dir /var/lib/shoal --listen 10.0.0.7:7072 --tracker https://tracker:7070 --mirror https://mirror:7071 --certs /etc/shoal/certs",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return runPeer(cmd.Context(), &f)
		},
	}
	fl := cmd.Flags()
	fl.StringVar(&f.name, "name", host, "name of the node, as in its certificate")
	fl.StringVar(&f.zone, "zone", "", "zone of the node: each piece enters a zone once, and the nodes of the zone share it (default: with --issuer, the node's label topology.kubernetes.io/zone)")
	fl.StringVar(&f.rack, "rack", "", "rack of the node: peers of the same rack are preferred")
	fl.StringVar(&f.dir, "dir", "", "folder for the peer's data and models (required)")
	fl.StringArrayVar(&f.previousDirs, "previous-dir", nil, "folder that was --dir earlier: its models are moved, or else removed when no Pod uses them, and the built-in registry keeps its images there (repeatable, the latest first)")
	fl.StringVar(&f.registryPod, "registry-pod", "", "with --kubelet-dir: the Pod of the built-in registry as NAMESPACE/NAME, which may mount a writable folder below --dir")
	fl.StringVar(&f.kubeletDir, "kubelet-dir", "", "folder of the kubelet (its flag --root-dir), such as /var/lib/kubelet: let Pods mount models")
	fl.StringVar(&f.tracker, "tracker", "", "address of the tracker, https://HOST:PORT; not needed with --model")
	fl.StringArrayVar(&f.mirrors, "mirror", nil, "address of a mirror, https://HOST:PORT (repeatable: mirrors share the work, and replace each other)")
	fl.StringArrayVar(&f.upstreams, "upstream", nil, "registry to read without credentials if no mirror delivers: NAME or NAME=http(s)://HOST[:PORT] (repeatable)")
	fl.Var(&f.quota, "quota", "limit of the disk usage of models, such as 500GiB (default: no limit but --keep-free)")
	fl.Var(&f.keepFree, "keep-free", cli.KeepFreeHelp)
	fl.DurationVar(&f.maxRefetchWait, "max-refetch-wait", peer.DefaultMaxRefetchWait,
		"the longest time for which room has to last before a model comes back that a full disk has displaced twice")
	fl.BoolVar(&f.allInMemory, "all-in-memory", false, "keep all models in memory (the page cache), and not only those of the tier Memory")
	fl.Var(&f.memory, "memory", "limit of the models in memory together, such as 200GiB (default: as much as fits)")
	f.reserve.register(fl)
	fl.IntVar(&f.maxSelected, "max-selected-models", peer.DefaultMaxSelected,
		"how many models a volume with a selector may show")
	fl.IntVar(&f.layers, "layers", 0, "number of layers of a model that are downloaded in parallel (0: 3 to 16, depending on the rate)")
	fl.StringArrayVar(&f.models, "model", nil, "NAME=REFERENCE of a model that the node should have, whatever the tracker says (repeatable)")
	fl.StringVar(&f.signaturePolicy, "signature-policy", "", "file that says who must have signed the models of which namespaces; outside Kubernetes, the rule for \"*\" applies")
	fl.StringArrayVar(&f.adopt, "adopt", nil, "folder on this node that already has models, or an OCI image layout: the peer makes hard links to its files instead of downloading them, and copies files that only some users can read (repeatable)")
	f.gossip.register(fl)
	f.yield.register(fl)
	f.endpoint.register(fl)
	fl.DurationVar(&f.scrub, "scrub", 7*24*time.Hour, "how often all files on disk are verified again (0: never)")
	fl.BoolVar(&f.alwaysHashLayers, "always-hash-layers", false,
		"check the sha256 of each layer of a model after its download, not only for containerd and --scrub")
	f.Register(cmd, "127.0.0.1:7072")
	cmd.AddCommand(checkCommand(), peerUninstallCommand(), peerBindCommand(), probeCommand())
	return cmd
}

// runPeer creates the components of a peer in the order of the data, and runs them until ctx ends or one fails:
//
//	mirrors, other peers -> swarm -> store on disk -> Pods (CSI driver), containerd (endpoint)
func runPeer(ctx context.Context, f *peerFlags) (err error) {
	if err := f.prepare(ctx); err != nil {
		return err
	}
	if err := calmMonitor(); err != nil {
		f.Log.Debug("the runtime's monitor thread keeps its pace", "error", err)
	}
	governor, err := f.newGovernor()
	if err != nil {
		return err
	}
	disk, err := f.openStore(ctx, governor)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, disk.Close()) }()
	track, err := f.connectTracker()
	if err != nil {
		return err
	}
	if track != nil {
		defer track.Close()
	}
	bt, err := f.startSwarm(ctx, governor)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, bt.Close()) }()
	finder, err := f.newGossip(ctx, bt)
	if err != nil {
		return err
	}
	node, err := f.newPeer(disk, track, bt, finder, governor)
	if err != nil {
		return err
	}
	runDriver, err := f.newDriver(node)
	if err != nil {
		return err
	}
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return f.RenewIdentity(ctx) })
	group.Go(func() error { return f.followSettings(ctx, finder) })
	group.Go(func() error { return f.ServeAdmin(ctx, f.ready) })
	group.Go(func() error { return governor.Run(ctx) })
	group.Go(func() error { return f.reserve.run(ctx) })
	group.Go(func() error { return finder.run(ctx, node) })
	group.Go(func() error { return node.Run(ctx) })
	group.Go(func() error { return runDriver(ctx) })
	group.Go(func() error { f.previous.Clear(ctx); return nil })
	group.Go(func() error { return f.endpoint.run(ctx, &f.Daemon, node.Images(), f.Listen) })
	return group.Wait()
}
