package tracker

import "slices"

// answerLookups gives models the digests that a mirror has found for their tags. Only the first answer counts, so
// that all nodes get one version. Nodes never answer: one of them could otherwise choose the files of all.
func (s *Server) answerLookups(who caller, answers map[string]string) error {
	s.replacing.Lock()
	defer s.replacing.Unlock()
	sets, _, _ := s.desired.visibleTo(who, s.cfg.Now())
	for _, old := range sets {
		if old.sent == nil {
			continue
		}
		msg := *old.sent
		msg.Models = slices.Clone(msg.Models)
		for i := range msg.Models {
			if m := &msg.Models[i]; m.Lookup != "" && answers[m.Lookup] != "" {
				m.Digest, m.Lookup = answers[m.Lookup], ""
			}
		}
		if _, _, err := s.storeDesired(old.cluster, msg); err != nil {
			return err
		}
	}
	return nil
}
