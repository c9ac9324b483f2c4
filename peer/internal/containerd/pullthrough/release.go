package pullthrough

import (
	"errors"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/shoal-project/shoal/internal/store"
)

// maxIdle is how many blobs without a reader are kept. If there are more, those that have had no reader for the longest
// time are removed.
const maxIdle = 64

// limitIdle removes blobs if there are more than maxIdle without a reader. s.mu is held.
func (s *Server) limitIdle() {
	var idle []*pulledBlob
	for _, b := range s.blobs {
		if b.readers == 0 {
			idle = append(idle, b)
		}
	}
	slices.SortFunc(idle, func(a, b *pulledBlob) int { return a.idleSince.Compare(b.idleSince) })
	for _, b := range idle[:max(0, len(idle)-maxIdle)] {
		s.remove(b)
	}
}

// release gives up the second copy of a blob that nobody has read for Config.KeepFor. The node's copy becomes a link to
// containerd's file, and the node continues to serve it to other peers. If that is not possible, the copy is removed.
func (s *Server) release(b *pulledBlob) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed || s.blobs[b.blobKey] != b || b.readers > 0 {
		return
	}
	b.readers++ // so that nobody removes the blob meanwhile
	s.releasing.Go(func() {
		linked := s.linkToContainerd(b)
		s.mu.Lock()
		defer s.mu.Unlock()
		b.readers--
		switch {
		case s.closed || b.readers > 0:
		case linked: // until containerd removes its own file
			b.timer = time.AfterFunc(s.cfg.KeepFor, func() { s.release(b) })
		default:
			s.remove(b)
		}
	})
}

// linkToContainerd replaces the node's copy of the blob by a link to containerd's file. It reports whether the copy is
// a link now.
func (s *Server) linkToContainerd(b *pulledBlob) bool {
	<-b.started
	if s.cfg.ContentStore == "" || b.err != nil {
		return false
	}
	blob := b.layer.Blob()
	if blob.Shared() {
		return true
	}
	linked, err := blob.ShareFile(s.life, filepath.Join(s.cfg.ContentStore, "blobs", "sha256", b.digest.Encoded()))
	if err != nil && s.life.Err() == nil {
		s.log.Warn("cannot link a blob to containerd's file", "digest", b.digest, "error", err)
	}
	if linked {
		s.released.WithLabelValues("linked").Inc()
		s.log.Info("a blob is a link to containerd's file now", "digest", b.digest, "bytes", blob.Size())
	}
	return linked
}

// remove ends the transfer of a blob and removes its copy in the background. s.mu is held.
func (s *Server) remove(b *pulledBlob) {
	if s.blobs[b.blobKey] != b {
		return
	}
	delete(s.blobs, b.blobKey)
	b.stopTimer()
	s.ending.Go(func() { s.removeCopy(b) })
}

// RemoveIdle removes all blobs without a reader from the disk, except for those in keep. Links to containerd's files
// stay, because they take no space.
func (s *Server) RemoveIdle(keep []store.Spec) {
	var removing sync.WaitGroup // at most maxIdle at once
	s.mu.Lock()
	for _, b := range s.blobs {
		isKept := slices.ContainsFunc(keep, func(spec store.Spec) bool { return spec.Digest == b.digest })
		if b.readers == 0 && b.hasStarted() && b.err == nil && !isKept && !b.layer.Blob().Shared() {
			b.stopTimer()
			delete(s.blobs, b.blobKey)
			removing.Go(func() { s.removeCopy(b) })
		}
	}
	s.mu.Unlock()
	removing.Wait()
}

// removeCopy ends the blob's transfer and removes it from the store, unless a model contains it.
func (s *Server) removeCopy(b *pulledBlob) {
	<-b.started
	if b.err != nil {
		return
	}
	key := b.layer.Blob().Key()
	b.layer.Close()
	if !key.Root.IsZero() {
		return // it is a layer of a model
	}
	switch err := s.cfg.Store.RemoveBlob(key); {
	case err == nil:
		s.released.WithLabelValues("dropped").Inc()
		s.log.Info("a blob that containerd has pulled is removed", "digest", b.digest)
	case !errors.Is(err, store.ErrInUse) && !errors.Is(err, store.ErrNotFound):
		s.log.Warn("cannot remove a blob that containerd has pulled", "digest", b.digest, "error", err)
	}
}
