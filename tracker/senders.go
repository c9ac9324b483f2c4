package tracker

import (
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/shoal-project/shoal/internal/reach"
	"github.com/shoal-project/shoal/tracker/wire"
)

const (
	// minOverlap is for how long two processes have to report under one name to count as two. The last report of a
	// peer that has ended can arrive after the first one of its successor, but a client gives up after 10 s.
	minOverlap = 10 * time.Second
	// maxSenders is how many processes are remembered for each name.
	maxSenders = 4
)

// senders finds the names under which several peers report at the same time.
type senders struct {
	mu     sync.Mutex
	byNode map[nodeID][]sender // the one that has reported last comes last
}

// sender is a process that reports, and when it has done so.
type sender struct {
	key         string // wire.Sender.Run
	addr        string // for people
	first, last time.Time
}

// senderOf returns the sender of a request that has arrived from remoteAddr.
func senderOf(told wire.Sender, remoteAddr string, now time.Time) sender {
	host, _, _ := net.SplitHostPort(remoteAddr)
	s := sender{key: told.Run, addr: host, first: now, last: now}
	if reach.IsRoutable(told.Addr) {
		s.addr = told.Addr
	}
	return s
}

// note records a report, unless `limit` other names are known.
func (s *senders) note(id nodeID, from sender, limit int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	all, known := s.byNode[id]
	if !known && len(s.byNode) >= limit {
		return
	}
	all = slices.DeleteFunc(all, func(other sender) bool { return other.isSilent(from.last) })
	if i := slices.IndexFunc(all, func(other sender) bool { return other.key == from.key }); i >= 0 {
		from.first = all[i].first
		all = slices.Delete(all, i, i+1)
	}
	if s.byNode == nil {
		s.byNode = map[nodeID][]sender{}
	}
	s.byNode[id] = append(all[max(0, len(all)-maxSenders+1):], from)
}

func (s sender) isSilent(now time.Time) bool { return now.Sub(s.last) > silentAfter }

func (s sender) overlaps(other sender) bool {
	return s.last.Sub(other.first) > minOverlap && other.last.Sub(s.first) > minOverlap
}

// problems returns the problem of a name under which several peers report.
func (s *senders) problems(id nodeID, now time.Time) []wire.Problem {
	s.mu.Lock()
	defer s.mu.Unlock()
	var addrs []string
	for _, one := range s.byNode[id] {
		isTwin := func(other sender) bool { return other.key != one.key && !other.isSilent(now) && one.overlaps(other) }
		if !one.isSilent(now) && slices.ContainsFunc(s.byNode[id], isTwin) {
			addrs = append(addrs, one.addr)
		}
	}
	if len(addrs) == 0 {
		return nil
	}
	return []wire.Problem{{Reason: wire.ProblemDuplicateName, Message: reach.ExplainTwins(id.name, addrs...)}}
}

// expire forgets the names under which nobody reports.
func (s *senders) expire(now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.byNode, func(_ nodeID, all []sender) bool { return all[len(all)-1].isSilent(now) })
}
