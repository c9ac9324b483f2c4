package registry

import (
	"context"
	"net/http"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/oci/pullapi"
)

// Spare reports whether a mirror has a blob on its disk, and whether it has little else to send. Both are false for
// other registries, and after an error. purpose is pullapi.ForPod or ForPreload.
func (r *Repository) Spare(ctx context.Context, d digest.Digest, purpose string) (has, idle bool) {
	if !r.IsMirror() {
		return false, false
	}
	resp, err := r.Request(ctx, http.MethodHead, "blobs/"+d.String(), http.Header{pullapi.SpareHeader: {purpose}})
	if err != nil {
		return false, false
	}
	resp.Body.Close()
	answer := resp.Header.Get(pullapi.SpareHeader)
	return answer != "", answer == pullapi.Idle
}
