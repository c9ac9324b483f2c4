package store

// MissingBeside returns how many bytes the file system lacks for the layers and for `bytes` of
// another program. Unneeded models and blobs count as removed. Config.Quota does not apply.
func (s *Store) MissingBeside(layers []Spec, bytes int64) (int64, error) {
	c, err := s.countSpace(sizesOf(layers), true, nil)
	return s.cfg.KeepFree + c.coming + bytes - c.free, err
}
