// Package relay serves drafts to the mirrors (ADR 53). The hub offers them, and the controller's server calls ServeHTTP.
//
// For a mirror, the relay is a registry that stores nothing: it reads each range of a layer from the model's
// source, with the login of a namespace that has a draft of it. That login never leaves this process. The relay
// checks no hash, because mirror and nodes do.
package relay

import (
	"errors"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoal-project/shoal/internal/source/remote"
)

const (
	// maxMemory bounds the memory of all drafts. Each takes draftMemory for its list and its connections, and its
	// small files. So there is room for 256 drafts, or for 15 with the most small files.
	maxMemory, draftMemory = 512 << 20, 2 << 20
	// offerFor is how long a draft stays without a Renew. The hub may miss the end of an object.
	offerFor = time.Hour
)

// ErrFull means that a draft can be offered when others have ended.
var ErrFull = errors.New("the drafts of other models fill the controller's memory for them")

// Relay is safe for concurrent use. The zero value has no drafts.
type Relay struct {
	mu     sync.Mutex
	offers map[string]*offer // by their owners
}

type offer struct {
	*Draft
	since   time.Time
	renewed time.Time // guarded by Relay.mu
	sent    atomic.Int64
	sentAt  atomic.Int64 // in nanoseconds after since

	pause     remote.LastPause
	isRefused atomic.Bool
}

// IsFull reports whether an Offer of an owner is sure to fail.
func (r *Relay) IsFull(owner string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.roomLocked(owner) < draftMemory
}

func (r *Relay) roomLocked(owner string) int64 {
	maps.DeleteFunc(r.offers, func(_ string, o *offer) bool { return time.Since(o.renewed) > offerFor })
	room := int64(maxMemory)
	for other, o := range r.offers {
		if other != owner {
			room -= o.memory
		}
	}
	return room
}

// Offer serves a draft until its owner calls Withdraw. The error is ErrFull.
func (r *Relay) Offer(owner string, d *Draft) error {
	now := time.Now()
	r.mu.Lock()
	defer r.mu.Unlock()
	if d.memory > r.roomLocked(owner) {
		return ErrFull
	}
	if r.offers == nil {
		r.offers = map[string]*offer{}
	}
	r.offers[owner] = &offer{Draft: d, since: now, renewed: now}
	return nil
}

// Renew says that an owner still needs its offer, if it has one.
func (r *Relay) Renew(owner string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if o := r.offers[owner]; o != nil {
		o.renewed = time.Now()
	}
}

// Withdraw ends an offer. Running requests continue.
func (r *Relay) Withdraw(owner string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.offers, owner)
}

// find returns the offers of a commit.
func (r *Relay) find(id string) (found []*offer) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, o := range r.offers {
		if o.id == id {
			found = append(found, o)
		}
	}
	return found
}

// Traffic is what has become of an offer. It is zero if there is none.
type Traffic struct {
	// Since is when the offer began, and Last when the last of the Bytes of its files was sent, with whichever login.
	Since, Last time.Time
	Bytes       int64
	// Pause says why the source sends nothing with this offer's login, and until when. It may be "".
	Pause string
	// IsRefused means that the source has refused that login's last request.
	IsRefused bool
}

// Traffic describes the offer of an owner.
func (r *Relay) Traffic(owner string) Traffic {
	r.mu.Lock()
	o := r.offers[owner]
	r.mu.Unlock()
	if o == nil {
		return Traffic{}
	}
	t := Traffic{Since: o.since, Bytes: o.sent.Load(), Pause: o.pause.Describe(time.Now()), IsRefused: o.isRefused.Load()}
	if t.Bytes > 0 {
		t.Last = o.since.Add(time.Duration(o.sentAt.Load()))
	}
	return t
}

func (o *offer) noteSent(n int) {
	o.sentAt.Store(int64(time.Since(o.since)))
	o.sent.Add(int64(n))
}

// trouble is lowest for a login that works.
func (o *offer) trouble() int {
	switch {
	case o.isRefused.Load():
		return 2
	case o.pause.Describe(time.Now()) != "":
		return 1
	}
	return 0
}
