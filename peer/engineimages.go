package peer

import (
	"context"

	"github.com/shoal-project/shoal/peer/internal/containerd/engineimages"
	"github.com/shoal-project/shoal/peer/internal/containerd/snapshots"
	"github.com/shoal-project/shoal/tracker/wire"
)

// connectEngineImages builds the part that fetches container images ahead of the kubelet.
func (p *Peer) connectEngineImages() (err error) {
	mirrors := engineimages.Mirrors{Registries: &p.cfg.Registries, Transfers: p.transfers, Pulled: p.images}
	cfg := engineimages.Config{
		Source: mirrors, PullsThrough: p.cfg.PullsThrough, Missing: p.room.MissingForImage,
		Changed: p.reportSoon, Log: p.log,
	}
	if p.cfg.ContainerdSocket != "" {
		if p.containerd, err = snapshots.New(p.cfg.ContainerdSocket); err != nil {
			return err
		}
		cfg.Runtime = p.containerd
	}
	p.engineImages = engineimages.New(cfg)
	return nil
}

// wantEngineImages fetches the container images of waiting Pods and of the node's models.
func (p *Peer) wantEngineImages(ctx context.Context, models []wire.DesiredModel, ofPods []string) {
	var preloaded []string
	for _, m := range models {
		preloaded = append(preloaded, m.Images...)
	}
	p.engineImages.Want(ctx, ofPods, preloaded)
}

func (p *Peer) closeEngineImages() {
	p.engineImages.Wait()
	if p.containerd != nil {
		_ = p.containerd.Close() // no call is open
	}
}
