package store

import "os"

// ReplaceFsync lets a test hold or fail the syncs of content. It is called before the first blob is created.
func (s *Store) ReplaceFsync(fsync func(*os.File) error) { s.fsync = fsync }
