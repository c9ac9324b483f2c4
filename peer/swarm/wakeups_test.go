package swarm

import (
	"bytes"
	"io"
	"testing"

	"golang.org/x/time/rate"

	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// The last bytes of a range wake its reader, however few they are, and so do those of the next answer on that connection.
func TestFastNodeWakesForTheLastBytes(t *testing.T) {
	withAndWithoutTLS(t, func(t *testing.T, s *swarmUnderTest) {
		s.bePatient()
		s.prepare = makeFast
		// The limit lets the reader wait before each part of a range.
		s.configure = func(cfg *Config) { cfg.Upload = rate.NewLimiter(100*BlockSize, BlockSize) }
		n := s.start(all)
		defer s.close()
		from := n.session.neighbour(n.client.Addr(), false)
		for _, pieces := range []int{4, 1, 2, 1} { // the last piece is short
			off, _ := s.blob.torrent.span(len(s.blob.torrent.Pieces) - pieces)
			body, err := from.Range(wait.Context(t), off, testSize-off)
			if err != nil {
				t.Fatal(err)
			}
			if got, err := io.ReadAll(body); err != nil || !bytes.Equal(got, s.blob.bytes[off:]) {
				t.Errorf("%d of %d bytes, or wrong ones: %v", len(got), testSize-off, err)
			}
			body.Close()
		}
	})
}
