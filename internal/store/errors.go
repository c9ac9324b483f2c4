package store

import (
	"errors"
	"fmt"

	"github.com/opencontainers/go-digest"
)

// The errors that callers distinguish.
var (
	// ErrNotFound means that the store does not have the blob or model.
	ErrNotFound = errors.New("not in the store")
	// ErrNoSpace means that there is too little space within the limits, even if the store removes
	// everything that nobody needs.
	ErrNoSpace = errors.New("no room in the store; raise its quota, free the disk, or remove a model")
	// ErrIncomplete means that pieces are missing.
	ErrIncomplete = errors.New("not complete; fetch the missing pieces")
	// ErrLocked means that another process has the store open.
	ErrLocked = errors.New("another process uses this folder; stop it or choose another folder")
	// ErrClosed means that the store was closed.
	ErrClosed = errors.New("store is closed")
	// ErrInUse means that a blob or model cannot be removed, because somebody uses or has pinned it,
	// or because a model needs the blob.
	ErrInUse = errors.New("in use")
)

// CorruptError means that the content of a blob does not have the blob's digest.
type CorruptError struct {
	Key Key
	// Actual is the digest of the content.
	Actual digest.Digest
}

// Error implements error.
func (e *CorruptError) Error() string {
	if e.Key.Root.IsZero() {
		return fmt.Sprintf("blob %s: what was fetched has the digest %s; fetch it again from another peer or mirror", e.Key.Digest, e.Actual)
	}
	return fmt.Sprintf("blob %s: the pieces root %s that its manifest gives is that of %s: the manifest is wrong; pack the model again",
		e.Key.Digest, e.Key.Root, e.Actual)
}
