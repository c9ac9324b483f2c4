package server

import (
	"io"
	"net"
	"sync/atomic"
	"testing"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/testkit/wait"
)

type countingListener struct {
	net.Listener
	writes *atomic.Int64
}

func (l countingListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	return countingConn{conn, l.writes}, err
}

type countingConn struct {
	net.Conn
	writes *atomic.Int64
}

func (c countingConn) Write(p []byte) (int, error) {
	c.writes.Add(1)
	return c.Conn.Write(p)
}

// Without batches, each TLS record of 16 KiB is a write: 64 for each MiB.
func TestBlobsNeedFewWrites(t *testing.T) {
	inBothStorages(t, func(t *testing.T, f *fixture) {
		layer := f.push("a", "v1", 1).Image.Layers[0]
		repo, desc := f.open("mirror", "a/model"), ocispec.Descriptor{Digest: layer.Digest, Size: layer.Size}
		f.writes.Store(0)
		body, err := repo.OpenRange(wait.Context(t), desc, 0, desc.Size)
		must(t, err)
		defer body.Close()
		content, err := io.ReadAll(body)
		must(t, err)
		if digest.FromBytes(content) != layer.Digest {
			t.Error("other bytes than were pushed")
		}
		if each := f.writes.Load() / (layer.Size >> 20); each > 10 {
			t.Errorf("%d writes for each MiB", each)
		}
	})
}
