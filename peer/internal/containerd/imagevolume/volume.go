package imagevolume

import (
	"sync"
	"time"

	"github.com/shoal-project/shoal/peer/internal/containerd/snapshots"
)

// State is how far containerd is with a model that Pods mount as an image volume.
type State struct {
	Wanted bool
	// Tree is the folder of the model that containerd has, "" if it has none. withdrawals is Checker.Withdrawals
	// at that time.
	Tree        string
	withdrawals int
	snapshots.Prepared
	Err      error
	failures int
	next     time.Time // of the next call to containerd
}

// IsUnreadable reports whether Pods read, or will read, files that the node cannot keep in memory.
func (v State) IsUnreadable(tree string) bool {
	return v.Wanted && (v.Tree != tree || v.SecondCopy != "" && len(v.Folders) == 0)
}

// Volume holds the State of one model. The zero value is not wanted. It is safe for concurrent use.
type Volume struct {
	mu    sync.Mutex
	state State
}

// State returns the current state.
func (v *Volume) State() State {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.state
}

// Want says whether Pods mount the model as an image volume. A change resets the state.
func (v *Volume) Want(wanted bool) (changed bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.state.Wanted == wanted {
		return false
	}
	v.state = State{Wanted: wanted}
	return true
}

// Set replaces the state, unless the volume is not wanted any more.
func (v *Volume) Set(next State) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.state.Wanted {
		v.state = next
	}
}

// Lose records that the model leaves the disk, so that containerd loses it too.
func (v *Volume) Lose() {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.state.Tree = ""
}
