package server

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/concurrent"
)

// parallelChecks is how many repositories or images are read at once. Each waits for one request.
const parallelChecks = 16

// serveCheck answers builtin.Client.Check and Free.
func (s *Server) serveCheck(w http.ResponseWriter, r *http.Request) error {
	w.Header().Set("Content-Type", "application/json")
	switch r.Method {
	case http.MethodGet:
		report, err := s.check(r.Context())
		if err != nil {
			return err
		}
		_ = json.NewEncoder(w).Encode(report) // an error means that the client is gone
	case http.MethodPost:
		freed, err := s.free(r.Context(), r.URL.Query().Get("code"))
		if err != nil {
			return err
		}
		_ = json.NewEncoder(w).Encode(freed) // as above
	default:
		return &refusal{http.StatusMethodNotAllowed, "UNSUPPORTED", "a check takes GET and POST"}
	}
	return nil
}

func (s *Server) check(ctx context.Context) (builtin.Report, error) {
	s.links.RLock() // an image that is being collected would look damaged
	defer s.links.RUnlock()
	found, err := s.survey(ctx)
	if err != nil {
		return builtin.Report{}, err
	}
	report := builtin.Report{
		Images: make([]builtin.CheckedImage, len(found.images)),
		Kept:   s.layout.measureKept(ctx, found.unproven, found.blobs),
		Code:   found.code(), Unlisted: found.unlisted(),
	}
	err = concurrent.Times(ctx, len(found.images), parallelChecks, func(ctx context.Context, i int) error {
		image := found.images[i]
		damage, err := s.layout.findDamage(ctx, image)
		if err != nil {
			return fmt.Errorf("check %s: %w", image, err)
		}
		report.Images[i] = builtin.CheckedImage{Name: image.String(), Damage: damage}
		return nil
	})
	return report, err
}

// findDamage says what an image lacks, or returns "". It compares the sizes of blobs, and does not
// read them.
func (l layout) findDamage(ctx context.Context, image taggedImage) (string, error) {
	m := l.newMarking(image.repository)
	if err := m.addManifest(ctx, image.digest); err != nil {
		return "", err
	}
	if m.lost != nil {
		return m.lost.Error(), nil
	}
	var lost []digest.Digest
	for _, d := range slices.Sorted(maps.Keys(m.blobs)) {
		isWhole, err := l.hasWholeBlob(ctx, image.repository, d, m.blobs[d])
		if err != nil {
			return "", err
		}
		if !isWhole {
			lost = append(lost, d)
		}
	}
	if len(lost) == 0 {
		return "", nil
	}
	return fmt.Sprintf("it lacks %d of %d blobs, such as %s", len(lost), len(m.blobs), lost[0]), nil
}

func (l layout) hasWholeBlob(ctx context.Context, repository string, d digest.Digest, size int64) (bool, error) {
	if isLinked, err := l.hasLink(ctx, l.link(repository, layersDir, d)); !isLinked {
		return false, err
	}
	info, err := l.files.Stat(ctx, l.blob(d))
	return err == nil && info.Size() == size, unlessMissing(err)
}
