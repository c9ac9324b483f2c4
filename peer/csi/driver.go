package csi

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	registration "k8s.io/kubelet/pkg/apis/pluginregistration/v1"

	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/internal/source/modelhub/clientcache"
)

// Name is the driver's name in PersistentVolumes, in Pods and in the CSIDriver object.
const Name = "csi.shoal.dev"

// Config says for which node the driver works.
type Config struct {
	// KubeletDir is the kubelet's folder (its flag --root-dir), such as /var/lib/kubelet.
	KubeletDir string
	// NodeName is the node's name. Version is the version of the program.
	NodeName, Version string
	Node              Node
	Mounts            Mounts
	// Labels make models readable for containers on nodes with SELinux. nil means that nothing is labeled.
	Labels *Labels
	// Registry is the storage that the built-in registry can get on this node. nil means none.
	Registry *RegistryFolder
	// Program is the volume of sidecars. nil means none.
	Program *Program
	// Logger may be nil.
	Logger *slog.Logger
}

// Node fetches models. Package peer implements it. A volume is identified by its target, the folder where the kubelet
// wants it.
type Node interface {
	// RequestVolume makes the node fetch the volume's model before all others, and keep it until ReleaseVolume. isNew
	// means that the volume was not requested before. The error is a sentence for the user, who has to correct
	// something before the next try.
	RequestVolume(ctx context.Context, v Volume) (isNew bool, err error)
	// AwaitVolume waits until all files of the model are available, and returns their folder. The folder stays until
	// ReleaseVolume. The error is that of ctx, or a sentence for the user as in RequestVolume.
	AwaitVolume(ctx context.Context, target string) (dir string, err error)
	// VolumeProgress returns the download progress of the volume's model.
	VolumeProgress(target string) Progress
	// ReleaseVolume ends what RequestVolume began. The node may remove the model then.
	ReleaseVolume(target string) error
	// RestoreVolumes is called once at the start. `mounted` maps the target of each mounted volume to the folder of its
	// model. The node releases the volumes of its last run that are not mounted any more.
	RestoreVolumes(mounted map[string]string) error
	// MakeCache returns a folder that shows dir, the result of AwaitVolume, as the cache of a model hub.
	// It stays until ReleaseVolume.
	MakeCache(ctx context.Context, dir, target string, c clientcache.Cache) (string, error)
	// NoteAnswer is called when a volume is refused or cannot be mounted. `refused` is nil if that is over: the volume
	// is mounted, or its Pod has ended.
	NoteAnswer(v Volume, refused error)
}

// Mounts makes folders visible at other places. BindMounts implements it.
type Mounts interface {
	// Mount mounts dir at target, read-only. It creates target if necessary.
	Mount(dir, target string) error
	// Unmount removes the mount and the target. It is not an error if there is no mount.
	Unmount(target string) error
	// List returns the folders of models that are mounted, by their targets.
	List() (map[string]string, error)
	// Selections returns the targets of all mounted selections, also those of an earlier peer's folder.
	Selections() ([]string, error)
}

// Driver answers the kubelet.
type Driver struct {
	cfg  Config
	log  *slog.Logger
	root string // Config.KubeletDir without symbolic links

	started    time.Time
	registered atomic.Bool            // the kubelet has accepted the driver
	unlabeled  atomic.Pointer[string] // see LabelProblem

	mu    sync.Mutex
	calls map[string]*call // that are being answered, by target
	told  map[string]told  // by volume ID

	csi.UnimplementedIdentityServer
	csi.UnimplementedNodeServer
	registration.UnimplementedRegistrationServer
}

// New returns a driver for Run. It returns an error if the configuration is incomplete, or if the kubelet's folder does
// not exist.
func New(cfg Config) (*Driver, error) {
	if cfg.NodeName == "" || cfg.Node == nil || cfg.Mounts == nil {
		return nil, errors.New("csi: the node, its name and its mounts are needed")
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	root, err := filepath.EvalSymlinks(cfg.KubeletDir)
	if err != nil {
		return nil, fmt.Errorf("the kubelet's folder: %w; give its flag --root-dir", err)
	}
	if !filepath.IsAbs(root) {
		return nil, fmt.Errorf("the kubelet's folder %s is not an absolute path", cfg.KubeletDir)
	}
	return &Driver{
		cfg: cfg, log: cfg.Logger, root: root, started: time.Now(),
		calls: map[string]*call{}, told: map[string]told{},
	}, nil
}

// registerTime is how long the kubelet may take to find the driver. It watches for new sockets.
const registerTime = time.Minute

// Problem returns what a person has to correct so that Pods can mount models on this node, or "".
func (d *Driver) Problem() string {
	if d.registered.Load() || time.Since(d.started) < registerTime {
		return ""
	}
	return fmt.Sprintf("the kubelet does not know the CSI driver %s, so Pods cannot mount models on this node: see whether %s is the folder of its flag --root-dir, and set peer.kubeletDir in the chart", Name, d.cfg.KubeletDir)
}

// Socket returns the path at which the driver listens. The kubelet watches this folder for new drivers. It uses the
// same socket for volumes.
func Socket(kubeletDir string) string {
	return filepath.Join(kubeletDir, "plugins_registry", Name+".sock")
}

// stopTime is how long calls may continue when the driver shuts down. Waits for models are canceled, so only mounts and
// unmounts remain.
const stopTime = 5 * time.Second

// Run serves the kubelet until ctx ends. Volumes stay mounted.
func (d *Driver) Run(ctx context.Context) error {
	mounted, err := d.cfg.Mounts.List()
	if err != nil {
		return err
	}
	maps.DeleteFunc(mounted, func(target, _ string) bool { return !strings.HasPrefix(target, d.root+"/") })
	if err := d.cfg.Node.RestoreVolumes(mounted); err != nil {
		return err
	}
	d.labelStore(slices.Collect(maps.Values(mounted)))
	if node, ok := d.cfg.Node.(selector); ok {
		if err := d.resumeSelections(node); err != nil {
			return err
		}
	}
	listener, err := d.listen(ctx)
	if err != nil {
		return err
	}
	server := grpc.NewServer(
		grpc.WaitForHandlers(true), // when Run returns, the caller closes what the handlers use
		grpc.UnaryInterceptor(func(call context.Context, req any, _ *grpc.UnaryServerInfo, answer grpc.UnaryHandler) (any, error) {
			call, cancel := context.WithCancel(call)
			defer cancel()
			defer context.AfterFunc(ctx, cancel)() // a call that waits for a model ends, and the kubelet repeats it
			return answer(call, req)
		}),
	)
	csi.RegisterIdentityServer(server, d)
	csi.RegisterNodeServer(server, d)
	registration.RegisterRegistrationServer(server, d)
	// Running calls get up to stopTime to finish. When Shoal is uninstalled, the driver ends right after the last unmount.
	// If the kubelet did not get the answer to that call, its retries would go unanswered, and the Pod would never
	// terminate.
	stop := context.AfterFunc(ctx, func() {
		late := time.AfterFunc(stopTime, server.Stop)
		server.GracefulStop()
		late.Stop()
	})
	defer stop()
	d.log.Info("listening for the kubelet", "socket", listener.Addr().String())
	if err := server.Serve(listener); err != nil && ctx.Err() == nil {
		return fmt.Errorf("serve the kubelet: %w", err)
	}
	return nil
}

func (d *Driver) listen(ctx context.Context) (net.Listener, error) {
	socket := Socket(d.root)
	if err := os.MkdirAll(filepath.Dir(socket), 0o750); err != nil {
		return nil, err
	}
	if err := disk.Remove(socket); err != nil { // left by a process that was killed
		return nil, err
	}
	listener, err := new(net.ListenConfig).Listen(ctx, "unix", socket)
	if err != nil {
		return nil, fmt.Errorf("listen for the kubelet: %w", err)
	}
	if err := os.Chmod(socket, 0o600); err != nil {
		return nil, errors.Join(err, listener.Close())
	}
	return listener, nil
}

// GetInfo implements registration.RegistrationServer. It names no endpoint, so the kubelet uses the same socket for
// volumes.
func (d *Driver) GetInfo(context.Context, *registration.InfoRequest) (*registration.PluginInfo, error) {
	return &registration.PluginInfo{Type: registration.CSIPlugin, Name: Name, SupportedVersions: []string{"1.0.0"}}, nil
}

// NotifyRegistrationStatus implements registration.RegistrationServer. The kubelet calls it after it has accepted or
// refused the driver.
func (d *Driver) NotifyRegistrationStatus(_ context.Context, s *registration.RegistrationStatus) (*registration.RegistrationStatusResponse, error) {
	d.registered.Store(s.GetPluginRegistered())
	if s.GetPluginRegistered() {
		d.log.Info("the kubelet has accepted the driver", "driver", Name)
	} else {
		d.log.Error("the kubelet refuses the driver: Pods cannot mount models on this node", "driver", Name, "error", s.GetError())
	}
	return &registration.RegistrationStatusResponse{}, nil
}

// GetPluginInfo implements csi.IdentityServer.
func (d *Driver) GetPluginInfo(context.Context, *csi.GetPluginInfoRequest) (*csi.GetPluginInfoResponse, error) {
	return &csi.GetPluginInfoResponse{Name: Name, VendorVersion: d.cfg.Version}, nil
}

// GetPluginCapabilities implements csi.IdentityServer. No capability means that there is no controller part.
func (d *Driver) GetPluginCapabilities(context.Context, *csi.GetPluginCapabilitiesRequest) (*csi.GetPluginCapabilitiesResponse, error) {
	return &csi.GetPluginCapabilitiesResponse{}, nil
}

// Probe implements csi.IdentityServer.
func (d *Driver) Probe(context.Context, *csi.ProbeRequest) (*csi.ProbeResponse, error) {
	return &csi.ProbeResponse{}, nil
}

// NodeGetInfo implements csi.NodeServer.
func (d *Driver) NodeGetInfo(context.Context, *csi.NodeGetInfoRequest) (*csi.NodeGetInfoResponse, error) {
	return &csi.NodeGetInfoResponse{NodeId: d.cfg.NodeName}, nil
}

// NodeGetCapabilities implements csi.NodeServer. No capability means that a volume is mounted in one step.
func (d *Driver) NodeGetCapabilities(context.Context, *csi.NodeGetCapabilitiesRequest) (*csi.NodeGetCapabilitiesResponse, error) {
	return &csi.NodeGetCapabilitiesResponse{}, nil
}
