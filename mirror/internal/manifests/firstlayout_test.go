package manifests

import (
	"log/slog"
	"os"
	"testing"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/mirror/internal/background"
	"github.com/shoal-project/shoal/mirror/upstreams"
)

// TestFirstLayoutGrantsNoMore: a note of release 0.0.1 counts for the mirror's own account and its
// own repository, until the registry withdraws the permission. make compat opens a real folder.
func TestFirstLayoutGrantsNoMore(t *testing.T) {
	own := upstreams.Repository{Upstream: "reg.example.com", Name: "m"}
	blob := digest.FromString("blob")
	content := []byte(`{"layers":[{"digest":"` + blob + `","size":4}]}`)
	manifest := Manifest{Digest: digest.FromBytes(content), Content: content}
	for name, object := range map[string]struct {
		what string
		size int64
	}{
		"blob":     {blob.String(), 4},
		"manifest": {manifestKey(own, manifest.Digest).What, int64(len(content))},
	} {
		for _, readBefore := range []bool{true, false} {
			s, err := OpenStore(t.TempDir(), mib, background.NewFiles(slog.New(slog.DiscardHandler)))
			if err != nil {
				t.Fatal(err)
			}
			s.saveManifest(manifest)
			s.writer.Wait()
			if err := os.WriteFile(s.firstNote(upstreams.ObjectKey{Repo: own, What: blob.String()}), nil, 0o600); err != nil {
				t.Fatal(err)
			}
			for _, other := range []upstreams.Repository{own.As(upstreams.Anonymous), own.As(upstreams.ClusterPrefix + "a"), {Upstream: own.Upstream, Name: "other"}} {
				if s.WasReadable(upstreams.ObjectKey{Repo: other, What: object.what}, object.size) {
					t.Errorf("%+v may read the %s", other, name)
				}
			}
			key := upstreams.ObjectKey{Repo: own, What: object.what}
			if readBefore && !s.WasReadable(key, object.size) {
				t.Errorf("the %s cannot be read", name)
			}
			if err := s.forgetReadable(key); err != nil || s.WasReadable(key, object.size) {
				t.Errorf("the %s can be read after a refusal (%v)", name, err)
			}
		}
	}
}
