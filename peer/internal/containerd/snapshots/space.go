package snapshots

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"
	"google.golang.org/grpc/codes"
	cri "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// Need is the disk space that containerd takes to unpack the rest of an image.
type Need struct {
	// Why says why the files cannot be linked.
	Why string
	// Unpacked bytes stay in SnapshotFolder. Later is the part of them that follows the next layer.
	Unpacked, Later int64
	// Blob is the size of the largest layer. Each layer is in ContentFolder while it is unpacked.
	Blob int64
	// The folders are "" if this process sees none of containerd's.
	SnapshotFolder, ContentFolder string
}

// visibleFolders returns the folders of snapshots and blobs. If this process sees only one, that stands for both.
func (l layout) visibleFolders() (snapshots, content string) {
	seen := slices.DeleteFunc([]string{l.snapshotFolder, l.contentFolder}, func(f string) bool { return !isFolder(f) })
	if len(seen) == 0 {
		return "", ""
	}
	return seen[0], seen[len(seen)-1]
}

// need returns the space for the layers of an image that follow the first `done` ones. fileBytes is the size of the
// image's files. Compressed layers are assumed to grow by the same factor.
//
// Example: layers of 4, 5 and 1 GiB leave 10 GiB of snapshots, and need another 5 GiB meanwhile.
func (l layout) need(layers []Layer, done int, fileBytes int64) Need {
	var packed, below int64
	for _, layer := range layers {
		packed += layer.Size
	}
	growth := max(1, float64(fileBytes)/float64(max(1, packed)))
	var n Need
	for i, layer := range layers {
		size := int64(growth * float64(layer.Size))
		if l.snapshotter == "native" { // each of its snapshots begins as a copy of the one below
			size += below
			below = size
		}
		if i >= done {
			n.Unpacked, n.Blob = n.Unpacked+size, max(n.Blob, layer.Size)
		}
		if i > done {
			n.Later += size
		}
	}
	n.SnapshotFolder, n.ContentFolder = l.visibleFolders()
	return n
}

// UnusedImages returns the size of the images that the kubelet may remove: no container runs or mounts them, and they
// are not pinned. It leaves out the images with a digest in `except`. The size is that of the download, so unpacked
// images take more. folder is on their disk, or "" if this process does not see it.
func (c *Client) UnusedImages(ctx context.Context, except []digest.Digest) (bytes int64, folder string, err error) {
	where, err := c.findLayout(inNamespace(ctx))
	if err != nil {
		return 0, "", err
	}
	used, err := c.usedImages(ctx)
	if err != nil {
		return 0, "", fmt.Errorf("list containerd's containers: %w", err)
	}
	for _, d := range except {
		used[d.String()] = true
	}
	isUsed := func(name string) bool {
		_, d, _ := strings.Cut(name, "@")
		return used[name] || d != "" && used[d]
	}
	list, err := c.images.ListImages(ctx, &cri.ListImagesRequest{})
	if err != nil {
		return 0, "", fmt.Errorf("list containerd's images: %w", err)
	}
	for _, image := range list.GetImages() {
		names := slices.Concat([]string{image.GetId()}, image.GetRepoTags(), image.GetRepoDigests())
		if !image.GetPinned() && !slices.ContainsFunc(names, isUsed) {
			bytes += int64(image.GetSize()) // no image has 8 EiB
		}
	}
	folder, _ = where.visibleFolders()
	return bytes, folder, nil
}

// usedImages returns the IDs or names of the images of all containers, and of their image volumes.
func (c *Client) usedImages(ctx context.Context) (map[string]bool, error) {
	list, err := c.runtime.ListContainers(ctx, &cri.ListContainersRequest{})
	if err != nil {
		return nil, err
	}
	used := map[string]bool{}
	for _, container := range list.GetContainers() {
		used[container.GetImageRef()], used[container.GetImage().GetImage()] = true, true
		reply, err := c.runtime.ContainerStatus(ctx, &cri.ContainerStatusRequest{ContainerId: container.GetId()})
		if err := ignore(codes.NotFound, err); err != nil {
			return nil, err
		}
		for _, mount := range reply.GetStatus().GetMounts() {
			used[mount.GetImage().GetImage()] = true
		}
	}
	return used, nil
}
