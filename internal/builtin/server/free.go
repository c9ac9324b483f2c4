package server

import (
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/text/words"
)

// free looks for a moment without writers at this interval, and for this long.
const lockInterval, lockPatience = 20 * time.Millisecond, time.Minute

// code returns builtin.Report.Code. Without it, a shorter list could add to what a person has approved.
func (s *survey) code() string {
	all := slices.Collect(maps.Keys(s.links))
	for _, g := range s.unproven {
		all = append(all, g.uploads...)
	}
	for _, d := range s.blobs {
		all = append(all, d.String())
	}
	if len(all) == 0 || len(s.unlisted()) > 0 {
		return ""
	}
	slices.Sort(all)
	return fmt.Sprintf("%.6x", sha256.Sum256([]byte(strings.Join(all, "\n"))))
}

// free deletes the unproven garbage, if code says that a person has approved exactly that.
func (s *Server) free(ctx context.Context, code string) ([]builtin.KeptData, error) {
	if err := s.lockLinks(ctx); err != nil {
		return nil, err
	}
	defer s.links.Unlock()
	found, err := s.survey(ctx)
	if err != nil {
		return nil, err
	}
	if unlisted := found.unlisted(); len(unlisted) > 0 {
		return nil, &refusal{http.StatusConflict, "DENIED", "nothing was freed: the store's lists lack " +
			words.Names(unlisted) + ", so they may hide other images: if that lasts, repair or upgrade the store"}
	}
	if isApproved := code != "" && code == found.code(); !isApproved {
		return nil, &refusal{http.StatusConflict, "DENIED",
			"nothing was freed: the code is not that of the data that is kept now: run shoal registry check again"}
	}
	freed := s.layout.measureKept(ctx, found.unproven, found.blobs)
	// The collector then counts again.
	s.hasLooseBlobs = true
	s.noteGarbage()
	for repository, g := range found.unproven {
		s.noteChange(repository)
		if err := s.layout.deleteGarbage(ctx, repository, g); err != nil {
			return nil, err
		}
	}
	for _, d := range found.blobs {
		if err := s.layout.files.Delete(ctx, s.layout.blobFolder(d)); err != nil {
			return nil, err
		}
	}
	s.cfg.Log.InfoContext(ctx, "freed kept data on request", "code", code, "blobs", len(found.blobs))
	return freed, nil
}

// lockLinks locks s.links. Lock itself would let one slow client stop all others.
func (s *Server) lockLinks(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, lockPatience)
	defer cancel()
	for !s.links.TryLock() {
		if retry.Sleep(ctx, lockInterval) != nil {
			return &refusal{http.StatusServiceUnavailable, "UNAVAILABLE",
				"nothing was freed, because layers are being written: try again later"}
		}
	}
	return nil
}
