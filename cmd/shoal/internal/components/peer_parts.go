//go:build linux

package components

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/shoal-project/shoal/cmd/shoal/internal/cli"
	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/oci/signature"
	"github.com/shoal-project/shoal/internal/reach"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/mirror/upstreams"
	"github.com/shoal-project/shoal/peer"
	"github.com/shoal-project/shoal/peer/csi"
	"github.com/shoal-project/shoal/peer/memory"
	"github.com/shoal-project/shoal/peer/swarm"
	"github.com/shoal-project/shoal/peer/transfer"
	"github.com/shoal-project/shoal/peer/yield"
	"github.com/shoal-project/shoal/tracker/client"
	"github.com/shoal-project/shoal/tracker/wire"
)

// The functions below create the components of runPeer from the flags.

// prepare checks the flags, claims the folder of --dir, and loads the certificate. It does not wait for one from
// --issuer: the node mounts the models that it has without a certificate.
func (f *peerFlags) prepare(ctx context.Context) (err error) {
	if f.dir == "" || (f.tracker == "" && len(f.models) == 0) || (len(f.mirrors) == 0 && len(f.upstreams) == 0) {
		return errors.New("give --dir, at least one of --tracker and --model, and at least one of --mirror and --upstream")
	}
	if err := peer.ClaimFolder(f.dir); err != nil { // before the certificate, which may be stored there
		return err
	}
	if f.settings, err = f.LoadNodeIdentity(ctx, f.name); err != nil {
		return err
	}
	if f.Bundle() == nil {
		return nil
	}
	if id := f.Bundle().Identity(); id.Role != certs.Node || id.Name != f.name {
		return fmt.Errorf("the certificate in %s is for %s, but the name of the node is %s: issue one for node/%s, or give --name", f.Certs, id, f.name, f.name)
	}
	return nil
}

// followSettings gets the node's zone and the keys of the gossip from the controller, until ctx ends.
func (f *peerFlags) followSettings(ctx context.Context, finder *gossipFinder) error {
	if f.settings != nil {
		f.settings.Run(ctx, finder.applySettings)
	}
	return nil
}

// defaultZone returns the zone that the controller has named, or "".
func (f *peerFlags) defaultZone() string { return f.settings.Current().Zone }

// cluster returns the name of the node's cluster, or "" outside of Kubernetes.
func (f *peerFlags) cluster() string {
	if f.Bundle() == nil {
		return ""
	}
	return f.Bundle().Identity().Cluster
}

// ready returns why the peer is not ready. A peer with an expired certificate is ready, because it mounts the models
// that it has. A new peer is not ready until it has its first certificate, because it can do nothing before.
func (f *peerFlags) ready() error {
	if b := f.Bundle(); b != nil && errors.Is(b.Check(), certs.ErrNoCertificate) {
		return certs.ErrNoCertificate
	}
	return f.endpoint.ready()
}

func (f *peerFlags) openStore(ctx context.Context, governor *yield.Governor) (*store.Store, error) {
	free, err := f.keepFree.BytesIn(f.dir)
	if err != nil {
		return nil, err
	}
	if f.previous, err = peer.TakeOverFolders(f.dir, f.previousDirs, f.Log); err != nil {
		return nil, err
	}
	return store.Open(ctx, store.Config{
		Dir: f.dir, Quota: int64(f.quota), KeepFree: free, PostponeDigests: f.isDownloadUrgent, Logger: f.Log,
		Pacer: governor, Awaited: f.isAwaited, DigestsOnDemand: !f.alwaysHashLayers, HugePages: true,
		SyncFirst: f.kubeletDir == "", // Pods get their files from the peer, and other programs from the folder
	})
}

// isDownloadUrgent reports whether bytes arrive for a Pod that waits. With --no-yield, every download is treated so.
func (f *peerFlags) isDownloadUrgent() bool {
	const arriving = 4 << 20 // bytes per second; at a lower rate, hashing takes under 1 % of a CPU
	bt, node := f.running.swarm.Load(), f.running.peer.Load()
	return node != nil && bt.Rate() > arriving && (f.yield.off || node.Awaited())
}

// connectTracker returns nil without --tracker.
func (f *peerFlags) connectTracker() (*client.Client, error) {
	if f.tracker == "" {
		return nil, nil //nolint:nilnil // peer.Config takes nil for no tracker
	}
	return client.New(client.Config{URL: f.tracker, TLS: f.ClientTLS(certs.Tracker)})
}

func (f *peerFlags) startSwarm(ctx context.Context, governor *yield.Governor) (*swarm.Client, error) {
	l, err := f.Bind(ctx, "swarm", f.Listen)
	if err != nil {
		return nil, err
	}
	bt, err := swarm.New(swarm.Config{
		Listener: l, ClientTLS: f.ClientTLS(certs.Node, certs.Mirror), Logger: f.Log,
		ServerTLS: f.ServerTLS(certs.Node, certs.Mirror, certs.Controller), Cluster: f.cluster, // a controller gets only drafts
		Download: governor.Download(), Upload: governor.Upload(), Wait: governor.WaitDownload, Hurry: governor.Hurry,
		Slack: f.Slack,
	})
	if err != nil {
		return nil, err
	}
	f.running.swarm.Store(bt)
	return bt, nil
}

func (f *peerFlags) newPeer(disk *store.Store, track *client.Client, bt *swarm.Client, finder *gossipFinder, governor *yield.Governor) (*peer.Peer, error) {
	registries, err := f.registries()
	if err != nil {
		return nil, err
	}
	models, err := parseModels(f.models)
	if err != nil {
		return nil, err
	}
	policy, err := signature.LoadPolicy(f.signaturePolicy)
	if err != nil {
		return nil, err
	}
	if policy != nil && f.kubeletDir == "" && policy.RuleFor("") == nil {
		return nil, errors.New(`--signature-policy: without --kubelet-dir, there are no namespaces: add a rule for "*"`)
	}
	if err := f.reserve.prepare(f); err != nil {
		return nil, err
	}
	cfg := peer.Config{
		Name: f.name, Zone: f.zone, DefaultZone: f.defaultZone, Rack: f.rack, Dir: filepath.Join(f.dir, "node"),
		Store: disk, Swarm: bt, Tracker: track, Registries: registries, Models: models, Adopt: f.adopt,
		Memory: memory.KeeperConfig{
			Budget: int64(f.memory), Reserve: int64(f.reserve.bytes), Thresholds: f.reserve.thresholds, Wait: governor.WaitBackground,
			OtherFiles: filepath.Join(f.dir, "blobs"), // has models that are still being downloaded, too
		},
		AllInMemory: f.allInMemory, UsedOnlyByMounts: f.kubeletDir != "", Layers: f.layers, VerifyEvery: f.scrub,
		MaxSelected: f.maxSelected,
		KeepPulled:  f.endpoint.stay, ContentStore: filepath.Join(f.endpoint.root, "io.containerd.content.v1.content"),
		ContainerdSocket: f.endpoint.socket, KeepFree: f.keepFree.BytesIn, MaxRefetchWait: f.maxRefetchWait,
		PullsThrough: f.endpoint.serves, NodeTLS: f.ClientTLS(certs.Node), Signatures: policy, Slack: f.Slack,

		Wait: governor.WaitDownload, Hurry: governor.Hurry, Throttled: func() string { return governor.Pressure().Reason() },
		Problems: f.problems, Version: cli.ThisRelease().Version, Registerer: f.Metrics, Logger: f.Log,
	}
	if finder != nil { // a nil *gossipFinder in the interface would not be nil
		cfg.Finder = finder
		cfg.Neighbours = peer.Neighbours{Find: finder.findAPIs, TLS: f.ClientTLS(certs.Node), Identify: f.Identify(), Cluster: f.cluster}
	}
	node, err := peer.New(cfg)
	if err != nil {
		return nil, err
	}
	f.running.peer.Store(node)
	f.Status = func() any { return node.Status() }
	return node, nil
}

// problems returns the problems of the node that the peer reports to the tracker.
func (f *peerFlags) problems() []wire.Problem {
	all := slices.Concat(f.endpoint.problems(), f.running.finder.Load().problems(), f.previous.Problems(), f.reserve.problems())
	if d := f.running.driver.Load(); d != nil && d.Problem() != "" {
		all = append(all, wire.Problem{Reason: "DriverMissing", Message: d.Problem()})
	}
	if d := f.running.driver.Load(); d != nil && d.LabelProblem() != "" {
		all = append(all, wire.Problem{Reason: "ModelLabels", Message: d.LabelProblem()})
	}
	return append(all, certificateProblems(f.Bundle(), time.Now())...)
}

// certificateProblems compares the node's certificate with its clock. b may be nil.
func certificateProblems(b *certs.Bundle, now time.Time) []wire.Problem {
	switch {
	case b == nil:
	case now.Before(b.Start()):
		return []wire.Problem{{Reason: wire.ProblemWrongClock, Message: reach.ExplainValidity("this node", b.Start(), b.Expiry(), now)}}
	case b.Overdue(now):
		return []wire.Problem{{Reason: wire.ProblemCertificate, Message: fmt.Sprintf(
			"the certificate of the node ends at %s, and was not renewed: check the node's clock, by which today is %s. "+
				"If that is right, check that the controller runs, and that the node reaches its port 7074. "+
				"Without a controller, run shoal certs issue",
			b.Expiry().UTC().Format(time.RFC3339), now.UTC().Format(time.DateOnly))}}
	}
	return nil
}

// newDriver returns a function that runs the CSI driver until its context ends.
func (f *peerFlags) newDriver(node *peer.Peer) (run func(context.Context) error, err error) {
	if f.kubeletDir == "" {
		// Without a kubelet, no Pod mounts models. An earlier run may have recorded mounts, and models that count as mounted are
		// never removed.
		return func(context.Context) error {
			mounted, err := csi.Mounted(filepath.Join(f.dir, "models"))
			if err != nil {
				return err
			}
			return node.RestoreVolumes(mounted)
		}, nil
	}
	mounts, err := csi.NewBindMounts(filepath.Join(f.dir, "models"), filepath.Join(f.dir, peer.MountedDir))
	if err != nil {
		return nil, err
	}
	driver, err := csi.New(csi.Config{
		KubeletDir: f.kubeletDir, NodeName: f.name, Version: cli.ThisRelease().Version, Node: node, Mounts: mounts, Logger: f.Log,
		Program:  &csi.Program{File: "/proc/self/exe", Dir: filepath.Join(f.dir, "models", store.ProgramDir)},
		Registry: &csi.RegistryFolder{Dir: f.previous.RegistryDir(), Pod: f.registryPod},
		Labels:   &csi.Labels{Folders: []string{filepath.Join(f.dir, "blobs"), filepath.Join(f.dir, "models")}, Foreign: f.adopt},
	})
	if err != nil {
		return nil, errors.Join(err, mounts.Close())
	}
	f.running.driver.Store(driver)
	return func(ctx context.Context) error { return errors.Join(driver.Run(ctx), mounts.Close()) }, nil
}

// parseModels parses the values of --model.
func parseModels(values []string) ([]wire.DesiredModel, error) {
	var models []wire.DesiredModel
	for _, value := range values {
		name, reference, ok := strings.Cut(value, "=")
		if !ok || name == "" || reference == "" {
			return nil, fmt.Errorf("--model %q: want NAME=REGISTRY/REPOSITORY:TAG", value)
		}
		models = append(models, wire.DesiredModel{Name: name, Reference: reference})
	}
	return models, nil
}

// registries returns the mirrors and registries that the peer can read from.
func (f *peerFlags) registries() (transfer.Registries, error) {
	all := transfer.Registries{MirrorTLS: f.ClientTLS(certs.Mirror), Upstreams: map[string]transfer.Upstream{}}
	var err error
	if all.Mirrors, err = cli.ParseMirrors(f.mirrors, f.Plaintext); err != nil {
		return all, err
	}
	for _, value := range f.upstreams {
		entry, err := upstreams.Parse(value)
		if err != nil {
			return all, err
		}
		host, plainHTTP, err := entry.Location()
		if err != nil {
			return all, err
		}
		allowed := upstreams.Entry{
			Name: entry.Name, Address: entry.Address, CA: entry.CA, ClientCert: entry.ClientCert, ClientKey: entry.ClientKey,
		}
		if strings.Contains(host, "/") || entry != allowed {
			return all, fmt.Errorf("--upstream %s: a peer takes only NAME or NAME=http(s)://HOST[:PORT], "+
				"and in an object also ca, clientCert and clientKey", entry.Name)
		}
		config, err := entry.TLS()
		if err != nil {
			return all, fmt.Errorf("--upstream %s: %w", entry.Name, err)
		}
		all.Upstreams[entry.Name] = transfer.Upstream{Host: host, PlainHTTP: plainHTTP, TLS: config}
	}
	return all, nil
}
