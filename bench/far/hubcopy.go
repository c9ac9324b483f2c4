package main

import (
	"context"
	"log/slog"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/spf13/cobra"

	"github.com/shoal-project/shoal/controller/packing"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/model/publish"
)

// hubCopy returns a way that runs hubCopyCommand with some flags.
func hubCopy(flags ...string) func(*site, context.Context) (time.Duration, error) {
	return func(s *site, ctx context.Context) (time.Duration, error) {
		command := []string{"/proc/self/exe", "hub-copy", s.digest, s.source.host, s.target.host}
		return s.timedUpload(ctx, append(command, flags...)...)
	}
}

// hubCopyCommand runs the hub's own code for a copy, without Kubernetes.
func hubCopyCommand(ctx context.Context) *cobra.Command {
	cmd := &cobra.Command{Use: "hub-copy DIGEST FROM TO", Hidden: true, Args: cobra.ExactArgs(3)}
	var uploads publish.UploadConfig
	cmd.Flags().BoolVar(&uploads.NoBBR, "no-bbr", false, "keep the host's congestion control")
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		packer := packing.Packer{Registries: registries.NewClient(nil, nil), Uploads: publish.NewUploads(uploads), Log: slog.Default()}
		at := func(host string) registries.Location {
			return registries.Location{Host: host, Repository: "model", Tag: "v1"}
		}
		task := packing.CopyTask{Digest: digest.Digest(args[0]), From: []registries.Location{at(args[1])}, To: at(args[2]), KeepTag: true}
		_, err := packer.EnsureImage(ctx, task, func(packing.Progress) {})
		return err
	}
	return cmd
}
