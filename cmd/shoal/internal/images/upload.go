package images

import (
	"context"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/shoal-project/shoal/cmd/shoal/internal/cli"
	"github.com/shoal-project/shoal/cmd/shoal/internal/distribution"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/source"
)

// Uploader is the part of shoal distribute that reads a source on this machine, as shoal push does.
type Uploader struct {
	from       sourceFlags
	state      string
	incomplete bool
}

// Register adds the flags that say how a source is read.
func (u *Uploader) Register(cmd *cobra.Command) {
	u.from.register(cmd)
	cmd.Flags().StringVar(&u.state, "state", defaultState(), "folder for the state of unfinished uploads, and for checksums")
	cmd.Flags().BoolVar(&u.incomplete, "allow-incomplete", false, "take a model even if parts of it seem to be missing")
}

// Choice returns the flags that also apply to a source that the cluster reads.
func (u *Uploader) Choice() (files source.Globs, allowIncomplete bool) {
	return u.from.files, u.incomplete
}

// Check returns an error if a source cannot be read, holds logins, or is incomplete.
func (u *Uploader) Check(cmd *cobra.Command, name string) error {
	t, end := startDisplay(cmd, "uploading")
	defer end()
	src, err := u.from.open(cmd.Context(), name, u.state, t)
	if err != nil {
		return err
	}
	defer src.close()
	if src.files == nil {
		return nil
	}
	files, err := src.files.List(cmd.Context())
	switch {
	case err != nil:
		return err
	case u.incomplete:
		return publish.CheckLogins(cmd.Context(), src.files, files)
	}
	_, err = publish.Check(cmd.Context(), src.files, files)
	return withFlagAdvice(err, "upload")
}

// UploadFile is Upload for a file that the command has written itself. state is a folder for its own use.
func UploadFile(cmd *cobra.Command, name, state string) distribution.UploadFunc {
	return (&Uploader{state: state}).Upload(cmd, name)
}

// Upload returns the function that sends a source, and shows the progress.
func (u *Uploader) Upload(cmd *cobra.Command, name string) distribution.UploadFunc {
	return func(ctx context.Context, task distribution.UploadTask) error {
		cli.LimitGarbage()
		t, end := startDisplay(cmd, "uploading") //nolint:contextcheck // only ^C, and not a timeout, says how to continue
		defer end()
		repo, err := task.Open(registry.Config{Retrying: t.retrying})
		if err != nil {
			return err
		}
		defer repo.Close()
		// The hub records only how it has copied the upload. So the version may be from either rules.
		if task.Rules != model.Rules1 {
			task.Rules = model.CurrentRules
		}
		change, err := u.send(ctx, name, repo, task, t)
		if change == "" || !publish.HasOtherContent(err) {
			return err
		}
		task.Rules = model.Rules2
		if _, errBefore := u.send(ctx, name, repo, task, t); errBefore != nil {
			if registry.Unavailable(errBefore) {
				return errBefore
			}
			return err
		}
		t.log.Warn("this version keeps the files of the packing rules 2. For another version, the rules 3 " + change)
		return nil
	}
}

// send is one upload. change is the result of publish.ChangedByRules.
func (u *Uploader) send(
	ctx context.Context, name string, repo *registry.Repository, task distribution.UploadTask, t *transferDisplay,
) (change string, err error) {
	from := u.from
	from.files.Rules = task.Rules
	src, err := from.open(ctx, name, u.state, t)
	if err != nil {
		return "", err
	}
	defer src.close()
	if src.image != nil {
		_, err = publish.Copy(ctx, publish.CopyConfig{
			From: src.image, To: repo, Tag: src.image.Reference.Reference, ToTag: task.Tag, Expect: task.Expect, KeepTag: task.KeepTag,
			AllowLostSignatures: from.allowLostSignatures, StateDir: u.state, Progress: t.progress, Log: t.log,
		})
		return "", withFlagAdvice(err, "upload")
	}
	_, err = publish.Pack(ctx, publish.PackConfig{
		Source: src.files, Target: repo, Tag: task.Tag, AllowIncomplete: u.incomplete,
		Rules: task.Rules, Repeatable: true, Expect: task.Expect, KeepTag: task.KeepTag,
		StateDir: filepath.Join(u.state, "pack"), Progress: t.progress, Log: t.log,
	})
	return publish.ChangedByRules(src.files), err
}
