package nodereport

import (
	"fmt"
	"time"

	"github.com/docker/go-units"

	"github.com/shoal-project/shoal/internal/store"
)

// OtherDisk is advice for nodes whose large disk is not the one that the peer uses, as in many clouds.
const OtherDisk = "if the node has a larger disk, set the Helm value peer.dir to a folder on it"

// NoRoomError is a store.ErrNoSpace with advice for users.
type NoRoomError struct {
	Missing int64 // how many more bytes would let the node fetch the model at once
	Removed bool  // the node has removed the model for lack of room
	// Until is set if there is room for a removed model, and says until when it has to last.
	Until        time.Time
	UnusedImages int64 // the size of unused container images, if they take the missing room
}

// ErrGivenUp ends an attempt whose model has to make room for others.
var ErrGivenUp = NoRoomError{Removed: true}

// Error implements error.
func (e NoRoomError) Error() string {
	const lost = "the disk of this node became too full, and the model was removed"
	free := "free " + sizeText(e.Missing) + " more"
	switch {
	case e == ErrGivenUp:
		return lost + ": it comes back when there is room for all of it"
	case !e.Until.IsZero():
		return fmt.Sprintf("%s more than once. It comes back if the room lasts until %s, or if a Pod waits for it. "+
			"To end this, find out what fills the disk from time to time, or %s; %s%s",
			lost, e.Until.UTC().Format("Jan 2 15:04 UTC"), free, OtherDisk, imagesAdvice(e.UnusedImages))
	case e.Removed:
		return fmt.Sprintf("%s. There is still no room for the model: %s, or choose other nodes; %s%s",
			lost, free, OtherDisk, imagesAdvice(e.UnusedImages))
	}
	return fmt.Sprintf("the disk of this node has no room for the model: %s, or choose other nodes; %s%s",
		free, OtherDisk, imagesAdvice(e.UnusedImages))
}

// Is makes errors.Is report that this is a store.ErrNoSpace.
func (e NoRoomError) Is(target error) bool { return target == store.ErrNoSpace }

// NoCopyError is a store.ErrNoSpace that means that containerd's second copy of a model does not fit.
type NoCopyError struct {
	Why             string // see snapshots.Need
	Folder          string // on the disk that is too full; "" if the peer sees none of containerd's
	Needed, Missing int64
	UnusedImages    int64 // see NoRoomError
}

// Error implements error.
func (e NoCopyError) Error() string {
	where := "the disk of " + e.Folder
	if e.Folder == "" {
		where = "the peer's disk, which stands for containerd's until peer.containerd.root is right"
	}
	return fmt.Sprintf("the node has the model, but no room for its image volume: containerd needs %s for a second copy "+
		"on %s. Free %s more there, lower peer.keepFree, or use volume: CSI. The copy is needed because %s%s",
		sizeText(e.Needed), where, sizeText(e.Missing), e.Why, imagesAdvice(e.UnusedImages))
}

// Is makes errors.Is report that this is a store.ErrNoSpace.
func (e NoCopyError) Is(target error) bool { return target == store.ErrNoSpace }

// imagesAdvice returns a sentence about unused container images of this size, or "" for 0.
func imagesAdvice(bytes int64) string {
	if bytes == 0 {
		return ""
	}
	return ". Container images that no Pod uses take about " + sizeText(bytes) + " of the disk, and only the " +
		"kubelet removes them: set its imageMaximumGCAge, or lower its imageGCHighThresholdPercent"
}

func sizeText(bytes int64) string { return units.BytesSize(float64(bytes)) }
