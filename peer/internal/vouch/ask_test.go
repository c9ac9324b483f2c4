package vouch

import (
	"encoding/json"
	"errors"
	"math/rand/v2"
	"testing"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer/internal/image"
	"github.com/shoal-project/shoal/peer/internal/state"
	"github.com/shoal-project/shoal/peer/peertest"
)

// sampleVoucher returns what a neighbour sends for a model, and the model's digest.
func sampleVoucher(t *testing.T) ([]byte, digest.Digest) {
	t.Helper()
	r := peertest.NewRegion(t)
	pushed := r.Push("m", peertest.ModelFiles(1))
	img, err := image.Read(wait.Context(t), r.Open("m"), "m", image.TableRoom(0))
	if err != nil {
		t.Fatal(err)
	}
	raw, err := json.Marshal(state.Voucher{Metadata: img.Metadata})
	if err != nil {
		t.Fatal(err)
	}
	return raw, pushed.Digest()
}

// TestChangedMetadataIsRejected: the image's digest covers every byte of the metadata.
func TestChangedMetadataIsRejected(t *testing.T) {
	raw, d := sampleVoucher(t)
	if img, err := parseVoucher(t.Context(), raw, d, image.TableRoom(0)); err != nil || img.Digest() != d {
		t.Fatalf("the unchanged metadata: %v", err)
	}
	if _, err := parseVoucher(t.Context(), raw, d, 1); !errors.Is(err, image.ErrManyFiles) {
		t.Errorf("without room for the file table: %v", err)
	}
	random := rand.New(rand.NewPCG(1, 2))
	for round := range 400 {
		var v state.Voucher
		if err := json.Unmarshal(raw, &v); err != nil {
			t.Fatal(err)
		}
		document := []*[]byte{&v.Metadata.Index, &v.Metadata.Manifest, &v.Metadata.Config, &v.Metadata.Table}[round%4]
		switch at := random.IntN(len(*document)); random.IntN(3) {
		case 0:
			(*document)[at] ^= 1 << random.IntN(8)
		case 1:
			*document = (*document)[:at]
		default:
			*document = append(*document, ' ')
		}
		changed, err := json.Marshal(v)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := parseVoucher(t.Context(), changed, d, image.TableRoom(0)); err == nil {
			t.Fatalf("round %d: a changed document is accepted: %s", round, *document)
		}
	}
}

// FuzzVoucher: any answer of a neighbour gives an error, or a valid image with the requested digest.
func FuzzVoucher(f *testing.F) {
	f.Add([]byte(`{"metadata":{"manifest":"e30="}}`), digest.FromString("{}").String())
	f.Add([]byte(`{"metadata":{"index":"e30=","table":""}}`), digest.FromString("{}").String())
	f.Add([]byte(`{"metadata":null}`), "sha256:")
	f.Fuzz(func(t *testing.T, raw []byte, d string) {
		img, err := parseVoucher(t.Context(), raw, digest.Digest(d), image.TableRoom(0))
		if err == nil && (img.Validate() != nil || img.Digest().String() != d) {
			t.Errorf("accepted %+v for %s", img, d)
		}
	})
}
