package model

import (
	"bytes"
	"context"
	"errors"
	"io"
	"testing"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// damagedMirror sends wrong bytes, and records which digests it is told to check.
type damagedMirror struct{ doubted []digest.Digest }

func (m *damagedMirror) Fetch(_ context.Context, desc ocispec.Descriptor) (io.ReadCloser, error) {
	return io.NopCloser(bytes.NewReader(make([]byte, desc.Size))), nil
}

func (m *damagedMirror) ReportWrongBytes(_ context.Context, d digest.Digest) error {
	m.doubted = append(m.doubted, d)
	return nil
}

// TestDamagedMetadata checks that a wrong byte on a mirror's disk is an error. If the model counted
// as an ordinary image, nodes would store it twice.
func TestDamagedMetadata(t *testing.T) {
	l := Layer{Digest: digest.FromString("layer"), Hashes: digest.FromString("hashes"), Size: 1 << 20}
	var mirror damagedMirror
	_, err := FetchHashLayer(t.Context(), &mirror, l)
	if _, ordinary := errors.AsType[*OrdinaryError](err); err == nil || ordinary {
		t.Errorf("error %v, want one that says nothing about the image", err)
	}
	if len(mirror.doubted) != 1 || mirror.doubted[0] != l.Hashes {
		t.Errorf("the mirror is told of %v", mirror.doubted)
	}
}
