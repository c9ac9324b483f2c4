//go:build linux

package components

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/shoal-project/shoal/cmd/shoal/internal/cli"
	"github.com/shoal-project/shoal/cmd/shoal/internal/daemon"
	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/builtin/bucketstore"
	"github.com/shoal-project/shoal/internal/builtin/server"
	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/peer/memory"
)

type registryFlags struct {
	daemon.Daemon
	dir, hub string
	keepFree cli.KeepFree
	bucket   bucketstore.Config
}

// RegistryCommand returns shoal registry.
func RegistryCommand() *cobra.Command {
	f := registryFlags{Daemon: daemon.Daemon{Name: "registry"}, keepFree: cli.KeepFree{Bytes: cli.GiB}}
	cmd := &cobra.Command{
		Use:   "registry",
		Short: "Run the built-in registry of a hub",
		Long: `Run the built-in registry of a hub. It stores the models whose ModelDistributions name no other registry, and those
that shoal distribute uploads. Image references call it ` + builtin.Host + `.

The hub reads and writes with its certificate, and mirrors read with theirs. All others need a login, which the hub checks.`,
		Example: "  shoal registry --dir /var/lib/shoal --hub https://controller:7074 --certs /etc/shoal/certs",
		Args:    cobra.NoArgs,
		RunE:    func(cmd *cobra.Command, _ []string) error { return runRegistry(cmd.Context(), &f) },
	}
	fl := cmd.Flags()
	fl.StringVar(&f.dir, "dir", "", "folder for the images. With --bucket: a folder whose images are copied there first")
	fl.StringVar(&f.hub, "hub", "", "address of the controller's --listen, https://HOST:PORT (required)")
	fl.Var(&f.keepFree, "keep-free", cli.KeepFreeHelp)
	fl.StringVar(&f.bucket.URL, "bucket", "", "store the images in s3://BUCKET/FOLDER, with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY or a role; or in oss://BUCKET/FOLDER, with OSS_ACCESS_KEY_ID and OSS_ACCESS_KEY_SECRET or a role")
	fl.StringVar(&f.bucket.Endpoint, "bucket-endpoint", "", "address of the bucket's store, https://HOST[:PORT] (default: Amazon S3, or the public endpoint of OSS in --bucket-region)")
	fl.StringVar(&f.bucket.Region, "bucket-region", "", "region of the bucket (default for s3://: us-east-1)")
	f.bucket.Limit = 10 << 40 // hundreds of usual models, and a bound for the bill
	fl.Var((*cli.Size)(&f.bucket.Limit), "bucket-limit", "how much the registry may store in the bucket")
	fl.StringVar(&f.bucket.Pod, "pod-uid", "", "UID of this Pod. A Pod never takes the bucket back from a later one")
	f.Register(cmd, fmt.Sprintf("127.0.0.1:%d", builtin.Port))
	cmd.AddCommand(registryCheckCommand(), registryFreeCommand())
	return cmd
}

func runRegistry(ctx context.Context, f *registryFlags) (err error) {
	hub, hubErr := builtin.ParseAddress(f.hub)
	switch {
	case f.dir == "" && f.bucket.URL == "" || hubErr != nil:
		return errors.New("--bucket or --dir is needed, and --hub as https://HOST:PORT")
	case f.Plaintext:
		return errors.New("the registry knows the hub and the mirrors by their certificates: replace --plaintext by --certs")
	}
	if err := f.LoadIdentity(ctx, certs.Identity{Role: certs.Registry}); err != nil {
		return err
	}
	cfg := server.Config{
		Dir: f.dir, Room: f.room, Logins: server.AskHub("https://"+hub, f.ClientTLS(certs.Controller)),
		Registerer: f.Metrics, Log: f.Log,
	}
	if f.bucket.URL != "" {
		cfg.Bucket = &f.bucket
	}
	registry, err := server.New(ctx, cfg)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, registry.Close()) }()
	cache, err := memory.NewKeeper(memory.KeeperConfig{OtherFiles: f.dir, Logger: f.Log})
	if err != nil {
		return err
	}
	l, err := f.Bind(ctx, "registry", f.Listen)
	if err != nil {
		return err
	}
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return f.ServeAdmin(ctx, nil) })
	group.Go(func() error { return f.RenewIdentity(ctx) })
	group.Go(func() error { return cache.Run(ctx) })
	group.Go(func() error { return registry.Run(ctx) })
	group.Go(func() error { return f.Serve(ctx, l, f.Bundle().MixedServer(), registry) })
	return group.Wait()
}

// room returns how much more the registry may store. A volume can grow while it runs.
func (f *registryFlags) room() (int64, error) {
	keep, err := f.keepFree.BytesIn(f.dir)
	if err != nil {
		return 0, err
	}
	free, err := disk.Free(f.dir)
	return free - keep, err
}
