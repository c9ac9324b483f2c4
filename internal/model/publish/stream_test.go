package publish

import (
	"bytes"
	"crypto/md5"
	"crypto/sha256"
	"fmt"
	"slices"
	"testing"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/model"
)

func TestHashesArePairedIfCPUsAreScarce(t *testing.T) {
	header, content := make([]byte, 512), bytes.Repeat([]byte("weights"), 50_001)
	for name, tt := range map[string]struct {
		cpus, layers int
		checksum     string
		goroutines   int
	}{
		"two CPUs":               {2, 1, "", 1},
		"with a source checksum": {2, 1, fmt.Sprintf("md5:%x", md5.Sum(content)), 2},
		"one file on many CPUs":  {64, 1, "", 3},
		"many layers":            {64, 32, "", 1},
	} {
		t.Run(name, func(t *testing.T) {
			s := &layerStream{
				shared: new(streamCounts), sha256: sha256.New(), pieces: new(model.PieceHasher),
				sum: newContentHash(tt.checksum, int64(len(content))),
			}
			s.shared.filling.Store(int64(tt.layers))
			s.sha256.Write(header)
			hashes := s.contentHashes(tt.cpus, true)
			if len(hashes) != tt.goroutines {
				t.Errorf("%d goroutines hash, want %d", len(hashes), tt.goroutines)
			}
			for part := range slices.Chunk(content, 100_003) {
				if err := writeSideBySide(part, hashes...); err != nil {
					t.Fatal(err)
				}
			}
			if sum, err := s.sum.verifyChecksum(); err != nil || sum != digest.FromBytes(content) {
				t.Errorf("the file is %s: %v", sum, err)
			}
			if sum := digest.NewDigest(digest.SHA256, s.sha256); sum != digest.FromBytes(slices.Concat(header, content)) {
				t.Errorf("the layer is %s", sum)
			}
		})
	}
}
