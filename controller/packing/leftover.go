package packing

import (
	"context"

	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/model/publish"
)

// CopyAttached gives t.To all signatures, attestations and other referrers that another registry has
// for the image. Unlike CopySignatures it skips nothing, so after a success the image may go there.
func (p *Packer) CopyAttached(ctx context.Context, t CopyTask, from registries.Location) error {
	source, err := p.Registries.Open(ctx, t.Namespace, from)
	if err != nil {
		return err
	}
	defer source.Close()
	if _, err := source.Resolve(ctx, t.Digest.String()); err != nil {
		return ignoreNotFound(err) // it never had the image, or has deleted it already
	}
	target, err := p.Registries.Open(ctx, t.Namespace, t.To)
	if err != nil {
		return err
	}
	defer target.Close()
	_, err = publish.Copy(ctx, publish.CopyConfig{
		From: source, To: target, Tag: t.Digest.String(), ToTag: t.To.Tag,
		Verbatim: true, KeepTag: true, AllSignatures: true, Uploads: p.Uploads, Log: p.Log,
	})
	return err
}
