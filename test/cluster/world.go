package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"time"
)

// Config says where a world lives.
type Config struct {
	Tools string // the programs that make tools builds
	Dir   string // the folder of the world, which Close removes; its file system must support containerd's overlays
	Slot  Slot   // differs among worlds that run at the same time
	// Log receives a message for each step. It may be nil.
	Log func(format string, args ...any)
}

// World is a network with clusters and registries. A machine can have one in each Slot.
type World struct {
	// LinkQueue is how long a packet waits at most for a link that is shaped from now on, such as "10ms". "" means 50 ms.
	LinkQueue string

	cfg        Config
	release    func() // unlocks the slot
	net        *host  // the switch and router in the middle
	hosts      int    // numbers for interfaces
	runc       string
	extra      int // hosts that tests added
	Clusters   []*Cluster
	Registries []*Registry
}

// New creates an empty world. First, it removes what a killed process has left of an earlier one in its slot.
func New(ctx context.Context, cfg Config) (*World, error) {
	if os.Getuid() != 0 {
		return nil, errors.New("a cluster with nodes needs root, for namespaces, mounts and cgroups")
	}
	var err error
	if cfg.Tools, err = filepath.Abs(cfg.Tools); err != nil {
		return nil, err
	}
	if cfg.Dir, err = filepath.Abs(cfg.Dir); err != nil {
		return nil, err
	}
	if cfg.Log == nil {
		cfg.Log = func(string, ...any) {}
	}
	if err := findTools(cfg.Tools); err != nil {
		return nil, err
	}
	release, err := cfg.Slot.acquire()
	if err != nil {
		return nil, err
	}
	if dir, err := cfg.Slot.leftIn(); err != nil || dir != "" {
		release()
		return nil, cmp.Or(err, fmt.Errorf("a cluster runs from %s: make cluster-down ends it", dir))
	}
	w := &World{cfg: cfg, release: release}
	w.runc, _ = exec.LookPath("runc") // findTools found it
	if err := w.begin(ctx); err != nil {
		return nil, errors.Join(err, w.Close()) //nolint:contextcheck // also after ctx has ended
	}
	return w, nil
}

// findTools returns an error if New lacks a program. The error says how to get it.
func findTools(dir string) error {
	for _, name := range []string{"kubelet", "kube-apiserver", "kube-proxy", "coredns", "etcd", "containerd", "registry", "pause", "cni/bridge"} {
		if _, err := os.Stat(filepath.Join(dir, name)); err != nil {
			return fmt.Errorf("no %s in %s: run make tools", name, dir)
		}
	}
	for name, pkg := range map[string]string{"runc": "runc", "ip": "iproute2", "nft": "nftables", "nsenter": "util-linux"} {
		if _, err := exec.LookPath(name); err != nil {
			return fmt.Errorf("no %s on this machine: apt-get install %s", name, pkg)
		}
	}
	return nil
}

func (w *World) begin(ctx context.Context) error {
	if err := w.cfg.Slot.clean(ctx, w.cfg.Dir); err != nil {
		return fmt.Errorf("what an earlier cluster left: %w", err)
	}
	if err := os.MkdirAll(w.cfg.Dir, 0o755); err != nil {
		return err
	}
	if err := makeGroup(w.cfg.Slot.group() + "/hosts"); err != nil {
		return err
	}
	if err := w.writePause(); err != nil {
		return err
	}
	return w.connect(ctx)
}

// clean kills all processes of a world, which also removes its namespaces, mounts and interfaces. Then it removes the
// cgroups and the folder.
func (s Slot) clean(ctx context.Context, dir string) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	if err := endGroup(ctx, s.group()); err != nil {
		return err
	}
	// The interface disappears a moment after its namespace.
	err := poll(ctx, s.device()+" to go", func(context.Context) error {
		if _, err := os.Stat("/sys/class/net/" + s.device()); errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return errors.New("it is still there")
	})
	if err != nil {
		return err
	}
	if dir == "" {
		return nil
	}
	return os.RemoveAll(dir)
}

// Close removes the world.
func (w *World) Close() error {
	w.cfg.Log("the world ends")
	err := w.cfg.Slot.clean(context.Background(), w.cfg.Dir)
	w.release()
	return err
}

// Remove ends the worlds that Leave has left running, and removes what is left of those that crashed.
func Remove(ctx context.Context) error {
	var errs []error
	for s := range Slot(Slots) {
		errs = append(errs, s.remove(ctx))
	}
	return errors.Join(errs...)
}

func (s Slot) remove(ctx context.Context) error {
	release, err := s.acquire()
	if err != nil {
		return err
	}
	defer release()
	dir, err := s.leftIn()
	if err != nil {
		return err
	}
	if err := s.clean(ctx, dir); err != nil {
		return err
	}
	return os.Truncate(s.lockFile(), 0)
}

// Processes returns the IDs of the world's processes, including those of Pods.
func (w *World) Processes() ([]int, error) { return members(w.cfg.Slot.group()) }

func (w *World) tool(name string) string { return filepath.Join(w.cfg.Tools, name) }

func (w *World) pauseTar() string { return filepath.Join(w.cfg.Dir, "pause.tar") }
