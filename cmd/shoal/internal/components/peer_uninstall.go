//go:build linux

package components

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/shoal-project/shoal/cmd/shoal/internal/daemon"
	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/text/words"
	"github.com/shoal-project/shoal/peer"
	"github.com/shoal-project/shoal/peer/endpoint"
)

type peerUninstallFlags struct {
	daemon.Daemon
	containerd containerdFiles
	dir        string
	previous   []string
	socket     string
	keepModels bool
	wait, json bool
	bestEffort bool
}

func peerUninstallCommand() *cobra.Command {
	f := peerUninstallFlags{Daemon: daemon.Daemon{Name: "uninstall"}}
	cmd := &cobra.Command{
		Use:   "uninstall",
		Short: "Restore the node: the configuration of containerd and, with --dir, the disk",
		Long: `Remove what shoal peer has written to the hosts.toml files below --containerd-config. A file that existed before has its old
content again; other files are removed. containerd needs no restart.

With --dir, also remove the folder of shoal peer. The command waits until the peer has ended. With --keep-models, only
certificates and keys are removed from the folder. Images of the built-in registry stay in both cases, because they may be
the only copy of uploaded models.

With --wait, the command does not end by itself, so that it can run in a DaemonSet. /readyz on --admin answers 200 when the
node is restored.`,
		Example: "  shoal peer uninstall --dir /var/lib/shoal",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if !f.wait {
				return f.restoreNode(cmd.Context(), cmd.OutOrStdout())
			}
			var done atomic.Bool
			group, ctx := errgroup.WithContext(cmd.Context())
			group.Go(func() error {
				return f.ServeAdmin(ctx, func() error {
					if !done.Load() {
						return errors.New("the node is not restored yet")
					}
					return nil
				})
			})
			group.Go(func() error {
				err := f.restoreNode(ctx, cmd.OutOrStdout())
				done.Store(err == nil)
				return err
			})
			return group.Wait()
		},
	}
	fl := cmd.Flags()
	f.containerd.register(fl, endpoint.Auto, "")
	fl.BoolVar(&f.bestEffort, "best-effort", false, "print why a hosts.toml cannot be restored, and succeed all the same")
	fl.StringVar(&f.dir, "dir", "", "folder of shoal peer to remove")
	fl.StringArrayVar(&f.previous, "previous-dir", nil, "with --dir: folder that the peer had earlier, to remove in the same way (repeatable)")
	fl.StringVar(&f.socket, "containerd-socket", "", "socket of containerd: let it remove the snapshots of image volumes")
	fl.BoolVar(&f.keepModels, "keep-models", false, "keep the models in --dir")
	fl.BoolVar(&f.wait, "wait", false, "continue to run until SIGTERM when the node is restored")
	fl.BoolVar(&f.json, "json", false, "print one JSON object")
	f.RegisterBasics(cmd)
	return cmd
}

// restoreNode removes the peer's folder and restores the hosts.toml files. The folder comes first because removing it
// waits for the peer to exit, and a running peer would write the hosts.toml files again.
func (f *peerUninstallFlags) restoreNode(ctx context.Context, out io.Writer) error {
	removed, err := f.removeFolders(ctx)
	errs := []error{err}
	if f.socket != "" {
		errs = append(errs, peer.ReleaseSnapshots(ctx, f.socket))
	}
	var changed, folders []string
	for _, hosts := range endpoint.KnownHosts(f.containerd.hostRoot, f.containerd.toml, f.containerd.certsDir) {
		files, err := hosts.Uninstall()
		if err != nil && f.bestEffort {
			fmt.Fprintf(os.Stderr, "%s is not restored: %v\n", hosts.Dir, err)
			continue
		}
		changed, folders, errs = append(changed, files...), append(folders, hosts.Dir), append(errs, err)
	}
	err = errors.Join(errs...)
	if f.json {
		var models int64
		for _, folder := range removed {
			models += folder.models
		}
		result := map[string]any{"restored": append([]string{}, changed...), "modelBytes": models}
		if i := slices.IndexFunc(removed, func(folder removedFolder) bool { return folder.hasImages }); i >= 0 {
			result["keptImages"] = filepath.Join(removed[i].dir, peer.RegistryDir) // the one that the registry uses
		}
		return errors.Join(err, json.NewEncoder(out).Encode(result))
	}
	for _, name := range changed {
		fmt.Fprintln(out, "restored", name)
	}
	if len(changed) == 0 && len(folders) > 0 && err == nil {
		fmt.Fprintf(out, "Shoal has changed no hosts.toml below %s\n", strings.Join(folders, " and "))
	}
	if err != nil {
		return err
	}
	for _, folder := range removed {
		folder.print(out, f.keepModels)
	}
	return nil
}

// removedFolder is what was in a folder of the peer.
type removedFolder struct {
	dir       string
	models    int64 // bytes
	hasImages bool  // of the built-in registry, which stay
}

// removeFolders removes --dir, and then the previous folders. It stops at an error, because a peer may still run, or a
// volume of --dir may hide the mount of a previous folder.
func (f *peerUninstallFlags) removeFolders(ctx context.Context) (removed []removedFolder, err error) {
	if f.dir == "" {
		return nil, nil
	}
	for _, dir := range append([]string{f.dir}, peer.OtherPeerFolders(f.dir, f.previous)...) {
		folder := removedFolder{dir: dir}
		if folder.models, err = peer.RemoveFolder(ctx, dir, f.keepModels); err == nil {
			folder.hasImages, err = builtin.HasImages(filepath.Join(dir, peer.RegistryDir))
		}
		if removed = append(removed, folder); err != nil {
			break
		}
	}
	return removed, err
}

func (r removedFolder) print(out io.Writer, keepModels bool) {
	switch size := words.Bytes(r.models); {
	case keepModels:
		fmt.Fprintf(out, "kept %s of models in %s\n", size, r.dir)
	case r.hasImages:
		fmt.Fprintf(out, "removed %s of models from %s\n", size, r.dir)
		fmt.Fprintf(out, "kept the images of the built-in registry: to give them up, delete the folder %s\n", filepath.Join(r.dir, peer.RegistryDir))
	default:
		fmt.Fprintf(out, "removed %s with %s of models\n", r.dir, size)
	}
}
