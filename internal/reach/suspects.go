package reach

import (
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	// SureAfter is how many probes in a row have to fail while the node is alive. A peer that restarts opens and
	// closes all its ports within a moment.
	SureAfter = 3
	// SilentAfter is how long a node has to fail if it gives no sign of life. Gossip notices a dead node within 30 s.
	// Kubernetes needs 50 s, and its DNS may repeat an answer for another 30 s.
	SilentAfter = 2 * time.Minute
	// maxSuspects is how many failing nodes are followed. A few examples are enough to find a firewall.
	maxSuspects = 4
)

// Kind is a kind of Cause. The zero value means that nothing has failed.
type Kind int

// The kinds of causes.
const (
	Closed           Kind = iota + 1 // no connection is accepted, or no UDP message answered
	NoData                           // a connection is accepted, but no data moves, as with a frozen or very busy node
	Cut                              // a connection is accepted, and then reset or closed without an answer
	LargePacketsLost                 // data moves only in small packets
	OtherNode                        // another node answers at the address
	CertificateDates                 // one side takes the other's certificate for expired, or not valid yet
)

// Cause is why a node cannot be reached.
type Cause struct {
	Kind   Kind
	Detail string // for OtherNode and CertificateDates
}

// Failure is the result of an attempt to reach a node.
type Failure struct {
	Node  string
	Ports []string // see Port
	Cause Cause
	Alive bool // the node has given a sign of life, such as an answer at another port
}

// Port returns the port of an IP:port as in "7072/TCP".
func Port(addr, protocol string) string {
	_, port, _ := net.SplitHostPort(addr)
	return port + "/" + protocol
}

// suspect is a node whose last attempts have all failed.
type suspect struct {
	Failure     // the last one
	first, last time.Time
	clear       int // failures in a row that no dead or busy node explains
}

func (s suspect) isSure() bool { return s.clear >= SureAfter || s.last.Sub(s.first) >= SilentAfter }

// Suspects are the nodes that this node has failed to reach. The zero value has none.
type Suspects struct {
	mu    sync.Mutex
	byKey map[string]suspect
}

// Note records a failure.
func (s *Suspects) Note(key string, f Failure, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	known, ok := s.byKey[key]
	if !ok {
		if len(s.byKey) >= maxSuspects {
			return
		}
		known.first = now
	}
	known.Failure, known.last = f, now
	known.clear++
	if !f.Alive || f.Cause.Kind == NoData {
		known.clear = 0
	}
	if s.byKey == nil {
		s.byKey = map[string]suspect{}
	}
	s.byKey[key] = known
}

// Forget records a success.
func (s *Suspects) Forget(key string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.byKey, key)
}

// KeepOnly forgets the suspects for which keep returns false. It returns the keys of the others.
func (s *Suspects) KeepOnly(keep func(key string) bool) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.byKey, func(key string, _ suspect) bool { return !keep(key) })
	return slices.Collect(maps.Keys(s.byKey))
}

// Sure returns the failures that neither a restart nor the death of a node explains.
func (s *Suspects) Sure() (all []Failure) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, known := range s.byKey {
		if known.isSure() {
			all = append(all, known.Failure)
		}
	}
	return all
}

// Summary says which ports of which nodes fail, such as "port 7072/TCP of n2, n3". It is "" without failures.
func Summary(failures []Failure) string {
	if len(failures) == 0 {
		return ""
	}
	var nodes, ports []string
	for _, f := range failures {
		nodes, ports = append(nodes, f.Node), append(ports, f.Ports...)
	}
	return fmt.Sprintf("port %s of %s", joinOnce(ports, ", "), joinOnce(nodes, ", "))
}

// Explain returns the failures, their likely causes and the remedies. It is "" without failures. ports are those that
// firewalls have to allow, such as "TCP 7072".
func Explain(failures []Failure, ports string) string {
	if len(failures) == 0 {
		return ""
	}
	var remedies []string
	for _, f := range failures {
		remedies = append(remedies, f.Cause.remedy(ports))
	}
	return fmt.Sprintf("cannot reach %s, so nodes may each fetch a whole model from the mirror: %s",
		Summary(failures), joinOnce(remedies, "; "))
}

func (c Cause) remedy(ports string) string {
	switch c.Kind {
	case LargePacketsLost:
		return "small packets arrive, but large ones are lost: lower the MTU of the nodes to what the network or " +
			"tunnel between them carries, or let its ICMP messages about too large packets through"
	case Cut:
		return "connections open, and are then reset or closed: let " + ports + " pass between all nodes, " +
			"without limits, in each firewall, proxy or service mesh that inspects connections"
	case NoData:
		return "connections are accepted, but no data moves: check the load of both nodes, that they trust the " +
			"same certificate authority, and any proxy or firewall between them"
	case OtherNode:
		return c.Detail + ": give each peer an address of its own with --listen"
	case CertificateDates:
		return c.Detail
	default:
		return "allow " + ports + " between all nodes, in their firewalls and security groups"
	}
}

// joinOnce sorts the items, and joins them without repetitions.
func joinOnce(items []string, separator string) string {
	slices.Sort(items)
	return strings.Join(slices.Compact(items), separator)
}
