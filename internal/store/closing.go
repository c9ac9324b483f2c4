package store

// This file handles blobs that were closed before they were synced. They count as closed, so they can be
// removed. But only their Blob knows their pieces, so Store.closing keeps it until the syncer is done.

// reopen returns the Blob of a closed entry, if that is not synced yet and can be used again. Otherwise, no
// earlier Blob touches the entry's folder after it returns. e.loadLock is held.
func (s *Store) reopen(e *blobEntry) *Blob {
	s.mu.Lock()
	b := s.closing[e.key]
	delete(s.closing, e.key)
	s.mu.Unlock()
	if b == nil || !b.retired.Load() && b.Err() == nil && !b.ModifiedOnDisk() {
		return b
	}
	_ = b.Sync() // without a state, loadBlob hashes the pieces
	b.syncLock.Lock()
	defer b.syncLock.Unlock()
	b.retired.Store(true)
	s.openFiles.closeBelow(b.dir)
	return nil
}

// finishClosing forgets the Blob of a closed entry after a sync. failed means that another
// sync would not help.
func (s *Store) finishClosing(b *Blob, failed bool) {
	isDone := func() bool { return s.closing[b.key] == b && (failed || b.retired.Load() || b.isSynced()) }
	s.mu.Lock()
	done := isDone()
	s.mu.Unlock()
	if !done {
		return
	}
	s.openFiles.closeBelow(b.dir) // first, because the next Blob may have other files at the same paths
	s.mu.Lock()
	defer s.mu.Unlock()
	if isDone() {
		b.retired.Store(true)
		delete(s.closing, b.key)
	}
}
