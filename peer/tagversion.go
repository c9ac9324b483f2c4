package peer

import (
	"context"
	"sync"
)

// tagVersion is the digest that the desired set has for a task's tag (wire.DesiredModel.Digest). It is no part of the
// task's key, so that sending the set again disturbs only the models whose tags have moved.
type tagVersion struct {
	mu   sync.Mutex
	set  string // "" means any
	held string // the digest of the running attempt
	stop context.CancelCauseFunc
}

func (v *tagVersion) wanted() string {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.set
}

// want changes the digest, and stops an attempt that has another one.
func (v *tagVersion) want(digest string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.set = digest
	v.stopOther()
}

// hold notes the digest of an attempt, until release is called.
func (v *tagVersion) hold(digest string, stop context.CancelCauseFunc) (release func()) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.held, v.stop = digest, stop
	v.stopOther()
	return func() { v.hold("", nil) }
}

func (v *tagVersion) stopOther() {
	if v.set != "" && v.held != "" && v.held != v.set {
		v.stop(errTagMoved)
	}
}
