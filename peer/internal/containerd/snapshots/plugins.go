package snapshots

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"

	introspectionapi "github.com/containerd/containerd/api/services/introspection/v1"
	cri "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// Types of containerd's plugins.
const snapshotterType, contentType = "io.containerd.snapshotter.v1", "io.containerd.content.v1"

// layout says where containerd keeps the kubelet's images.
type layout struct {
	snapshotter string // its name
	// The folders of the unpacked layers and of the blobs. They may be on different disks.
	snapshotFolder, contentFolder string
}

// findLayout asks containerd. The CRI of containerd 2 names only the folder of its snapshotter, so the name comes from
// the list of plugins.
func (c *Client) findLayout(ctx context.Context) (layout, error) {
	info, err := c.images.ImageFsInfo(ctx, &cri.ImageFsInfoRequest{})
	if err != nil {
		return layout{}, fmt.Errorf("no containerd for Kubernetes answers at %s: "+
			"set the Helm value peer.containerd.socket, or use volume: CSI: %w", c.socket, err)
	}
	if len(info.GetImageFilesystems()) == 0 {
		return layout{}, errors.New("containerd names no folder for images")
	}
	list, err := c.plugins.Plugins(ctx, &introspectionapi.PluginsRequest{})
	if err != nil {
		return layout{}, fmt.Errorf("list containerd's plugins: %w", err)
	}
	// The first file system is that of the default snapshotter.
	return matchLayout(info.GetImageFilesystems()[0].GetFsId().GetMountpoint(), list.GetPlugins())
}

// matchLayout finds the snapshotter for which the CRI names `folder`. That is the root which the plugin exports, such
// as /var/lib/soci-snapshotter-grpc for soci. For a plugin without one, and always in containerd 1.6, it is a folder
// that is called TYPE.NAME, and need not exist.
func matchLayout(folder string, plugins []*introspectionapi.Plugin) (layout, error) {
	var byName, byRoot *introspectionapi.Plugin
	var content string
	for _, p := range plugins {
		root := p.GetExports()["root"]
		switch {
		case p.GetInitErr() != nil:
		case p.GetType() == contentType:
			content = cmp.Or(content, root)
		case p.GetType() != snapshotterType:
		case path.Base(folder) == snapshotterType+"."+p.GetID():
			byName = p
		case root != "" && path.Clean(root) == path.Clean(folder):
			byRoot = p
		}
	}
	found := cmp.Or(byName, byRoot)
	if found == nil {
		return layout{}, fmt.Errorf("containerd keeps images in %s, and lists no working snapshotter "+
			"with that folder: see ctr plugins list, or use volume: CSI", folder)
	}
	folder = cmp.Or(found.GetExports()["root"], folder)
	return layout{found.GetID(), folder, cmp.Or(content, folder)}, nil
}
