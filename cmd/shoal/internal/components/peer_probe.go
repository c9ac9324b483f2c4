//go:build linux

package components

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/cmd/shoal/internal/cli"
	"github.com/shoal-project/shoal/cmd/shoal/internal/doctor"
	"github.com/shoal-project/shoal/cmd/shoal/internal/nodeprobe"
	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/internal/egress"
	"github.com/shoal-project/shoal/internal/traffic/nodespeed"
)

type probeFlags struct {
	nodeprobe.Config
	root, dir, podDir string
	keepFree          cli.KeepFree
	containerd        containerdFiles
	containerdVersion string
}

// probeCommand is what the Pods of shoal doctor --probe run.
func probeCommand() *cobra.Command {
	var f probeFlags
	cmd := &cobra.Command{
		Use: "probe", Short: "Check a node for shoal doctor", Hidden: true, Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			roots, err := x509.SystemCertPool() // those of the image, as hub and mirrors use them
			if err != nil {
				return err
			}
			roots.AppendCertsFromPEM([]byte(os.Getenv(doctor.ExtraCAsVariable)))
			outside := egress.Follow(&http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}})
			f.Client = &http.Client{Transport: egress.Transport{Base: outside}}
			scratch, _ := nodeprobe.OpenScratch(nodeprobe.ScratchDir) // nil if the Pod lacks that volume
			defer scratch.Close()
			// After this, absolute symbolic links lead where they do on the node.
			if err := errors.Join(unix.Chroot(f.root), os.Chdir("/")); err != nil {
				return fmt.Errorf("--root: %w", err)
			}
			result := f.checkFiles(cmd.Context())
			result.Speeds = f.speeds(scratch, result.Room)
			return nodeprobe.Run(cmd.Context(), f.Config, result, cmd.OutOrStdout())
		},
	}
	fl := cmd.Flags()
	fl.StringVar(&f.root, "root", "/host", "where the node's file system is mounted")
	fl.StringVar(&f.IP, "ip", "", "address of the node")
	fl.StringSliceVar(&f.Others, "others", nil, "addresses of other nodes with a probe")
	fl.StringSliceVar(&f.Ports, "ports", nil, "ports between peers, such as 7072/TCP")
	fl.StringSliceVar(&f.LoopbackPorts, "loopback-ports", nil, "ports that have to be free on loopback")
	fl.StringSliceVar(&f.Registries, "registries", nil, "addresses of registries")
	fl.StringVar(&f.dir, "dir", "", "folder for models, which need not exist")
	fl.Var(&f.keepFree, "keep-free", cli.KeepFreeHelp)
	fl.StringVar(&f.podDir, "pod-dir", "", "where the kubelet should have the folder of this Pod")
	fl.StringVar(&f.containerdVersion, "containerd-version", "", "version of containerd (default: do not check it)")
	f.containerd.register(fl, "", "")
	return cmd
}

// checkFiles checks containerd's configuration as shoal peer check does, the kubelet's folder and the disk.
func (f *probeFlags) checkFiles(ctx context.Context) nodeprobe.Result {
	result := nodeprobe.Result{Files: map[string]string{}}
	if f.containerdVersion != "" {
		if reads, message, err := f.containerd.check(ctx, f.containerdVersion); err != nil {
			result.Files[doctor.CheckContainerd] = fmt.Sprintf("its configuration cannot be read (%v): correct it, or set peer.containerd.configFile", err)
		} else if !reads {
			result.Files[doctor.CheckContainerd] = message
		}
	}
	if _, err := os.Stat(f.podDir); errors.Is(err, fs.ErrNotExist) {
		result.Files[doctor.CheckVolumes] = "the kubelet does not keep its Pods in " + filepath.Dir(f.podDir) +
			": set the Helm value peer.kubeletDir to its --root-dir"
	}
	var err error
	if result.Room, err = f.room(); err != nil {
		result.Files[doctor.CheckDisks] = fmt.Sprintf("%v: correct the Helm value peer.dir", err)
	}
	return result
}

// room returns how many bytes of models fit into --dir.
func (f *probeFlags) room() (int64, error) {
	reserve, err := f.keepFree.BytesIn(f.dir)
	if err != nil {
		return 0, err
	}
	free, err := disk.Free(f.existingDir())
	return free - reserve, err
}

// speeds tries the disk of --dir if it has room and scratch is on it. Otherwise, the kernel's counters have to do.
func (f *probeFlags) speeds(scratch *os.File, room int64) nodespeed.Speeds {
	speeds := new(nodespeed.Meter).Read(f.existingDir(), f.IP)
	if scratch == nil || room <= 0 {
		return speeds
	}
	if rate, err := nodeprobe.WriteRate(scratch, f.existingDir()); err == nil {
		speeds.WriteRate = rate
	}
	return speeds
}

// existingDir returns --dir, or the nearest folder above it that exists.
func (f *probeFlags) existingDir() string {
	for dir := f.dir; ; dir = filepath.Dir(dir) {
		if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) || dir == filepath.Dir(dir) {
			return dir
		}
	}
}
