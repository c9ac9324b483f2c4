package snapshots

import (
	"context"
	"errors"
	"fmt"

	contentapi "github.com/containerd/containerd/api/services/content/v1"
	"github.com/opencontainers/go-digest"
	"google.golang.org/grpc/status"
	cri "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// The methods in this file are for container images. They may be called concurrently.

// HasImage reports whether the kubelet would find an image.
func (c *Client) HasImage(ctx context.Context, reference string) (bool, error) {
	request := &cri.ImageStatusRequest{Image: &cri.ImageSpec{Image: reference}}
	reply, err := c.images.ImageStatus(ctx, request)
	if err != nil {
		return false, fmt.Errorf("only containerd is supported, and it does not answer at %s: "+
			"check the Helm value peer.containerd.socket: %w", c.socket, err)
	}
	return reply.GetImage() != nil, nil
}

// PullAnonymously pulls an image with no more rights than every Pod of the node has.
func (c *Client) PullAnonymously(ctx context.Context, reference string) error {
	// Without Auth, containerd would use the logins of its own configuration
	// (internal/cri/server/images/image_pull.go).
	request := &cri.PullImageRequest{Image: &cri.ImageSpec{Image: reference}, Auth: &cri.AuthConfig{}}
	if _, err := c.images.PullImage(ctx, request); err != nil {
		return errors.New(status.Convert(err).Message())
	}
	return nil
}

// ImageFolder returns a folder on the disk of images, or "" if this process sees none.
func (c *Client) ImageFolder(ctx context.Context) (string, error) {
	where, err := c.findLayout(inNamespace(ctx))
	folder, _ := where.visibleFolders()
	return folder, err
}

// HasBlob reports whether containerd certainly has a blob, so that no pull would fetch it.
func (c *Client) HasBlob(ctx context.Context, d digest.Digest) bool {
	_, err := c.content.Info(inNamespace(ctx), &contentapi.InfoRequest{Digest: d.String()})
	return err == nil
}
