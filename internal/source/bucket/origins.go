package bucket

// Origins returns the key of a listed file, for publish.CheckLogins.
func (s *Source) Origins(path string) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return []string{s.listed[path].Key}
}
