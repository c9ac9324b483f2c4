package snapshots

import (
	"context"
	"errors"
	"io"

	contentapi "github.com/containerd/containerd/api/services/content/v1"
	diffapi "github.com/containerd/containerd/api/services/diff/v1"
	"github.com/containerd/containerd/api/types"
	"github.com/opencontainers/go-digest"
	"google.golang.org/grpc/codes"
)

// chunkSize is how many bytes one message to containerd has. It accepts 16 MiB.
const chunkSize = 1 << 20

// unpack lets containerd unpack a layer into a writable snapshot, as in a pull. It returns the sha256 of the uncompressed
// tar, which containerd has computed. A real pull would need a login, and nodes have none.
func (c *Client) unpack(ctx context.Context, l Layer, mounts []*types.Mount) (digest.Digest, error) {
	ctx = withLease(ctx, workLease)
	if err := ignore(codes.AlreadyExists, c.send(ctx, l)); err != nil {
		return "", err
	}
	reply, err := c.diff.Apply(ctx, &diffapi.ApplyRequest{
		Diff: &types.Descriptor{MediaType: l.MediaType, Digest: l.Digest.String(), Size: l.Size}, Mounts: mounts,
	})
	if err != nil {
		return "", err
	}
	return digest.Parse(reply.GetApplied().GetDigest())
}

// send writes a layer to containerd's content store, which checks its digest.
func (c *Client) send(ctx context.Context, l Layer) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	body, err := l.Open(ctx)
	if err != nil {
		return err
	}
	defer body.Close()
	stream, err := c.content.Write(ctx)
	if err != nil {
		return err
	}
	buf := make([]byte, chunkSize)
	for at, last := int64(0), false; !last; {
		n, err := io.ReadFull(body, buf[:min(chunkSize, l.Size-at)])
		if err != nil {
			return err
		}
		request := &contentapi.WriteContentRequest{
			Action: contentapi.WriteAction_WRITE, Ref: workLease + "-" + l.Digest.Encoded(),
			Total: l.Size, Expected: l.Digest.String(), Offset: at, Data: buf[:n],
		}
		at += int64(n)
		if last = at == l.Size; last {
			request.Action = contentapi.WriteAction_COMMIT
		}
		if err := stream.Send(request); err != nil && !errors.Is(err, io.EOF) { // after io.EOF, Recv has the reason
			return err
		}
		if _, err := stream.Recv(); err != nil {
			return err
		}
	}
	return nil
}
