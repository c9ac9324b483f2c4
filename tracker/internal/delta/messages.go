package delta

import (
	"crypto/sha256"
	"encoding/json"
	"errors"

	"github.com/shoal-project/shoal/tracker/wire"
)

// Step is part of each PATCH request. A tracker that lacks Base answers with status 409.
type Step struct {
	// Base is the Version of the previous request, or "" if all lists begin empty.
	Base string `json:"base,omitempty"`
	// Version is the sender's random name for the result.
	Version string `json:"to"`
	// More means that the message continues in the next request, and does not count before.
	More bool `json:"more,omitempty"`
}

// Progress is the body of PATCH wire.ProgressPath.
type Progress struct {
	Step
	// Rest is the report without the three lists.
	Rest   wire.Progress             `json:"rest"`
	Models Edits[wire.ModelProgress] `json:"models,omitempty"`
	Unused Edits[string]             `json:"unused,omitempty"`
	Uses   Edits[wire.Use]           `json:"uses,omitempty"`
}

// Batch is the body of PATCH wire.SwarmsPath. It announces all blobs of the edited list.
type Batch struct {
	Step
	// Rest is the batch without its blobs.
	Rest  wire.BatchAnnounce       `json:"rest"`
	Blobs Edits[wire.CompleteBlob] `json:"blobs,omitempty"`
}

// BatchReply answers a Batch.
type BatchReply struct {
	// Usual is the reply for each blob that is not among Others. It does not count the holders.
	Usual wire.AnnounceReply `json:"usual"`
	// Others has the replies with peers, and nil for refused blobs, by their index in the list.
	Others map[int]*wire.AnnounceReply `json:"others,omitempty"`
}

// Reply answers a request for desired or selected models. If the request has the parameter base,
// and the tracker knows the reply with that revision, Changes replaces the three lists.
type Reply struct {
	wire.DesiredReply
	Changes *ReplyChanges `json:"changes,omitempty"`
}

// ReplyChanges are the edits of the lists of a wire.DesiredReply.
type ReplyChanges struct {
	Models     Edits[wire.DesiredModel] `json:"models,omitempty"`
	Unfinished Edits[wire.DesiredModel] `json:"unfinished,omitempty"`
	Images     Edits[string]            `json:"images,omitempty"`
}

// Apply returns the whole reply.
func (r Reply) Apply(base wire.DesiredReply) (wire.DesiredReply, error) {
	whole := r.DesiredReply
	var errs [3]error
	if r.Changes != nil {
		whole.Models, errs[0] = r.Changes.Models.Apply(base.Models)
		whole.Unfinished, errs[1] = r.Changes.Unfinished.Apply(base.Unfinished)
		whole.Images, errs[2] = r.Changes.Images.Apply(base.Images)
	}
	return whole, errors.Join(errs[:]...)
}

// Hash stands for a value that cannot be compared directly, or is too large to keep.
type Hash [16]byte

// HashOf returns the Hash of a part of a message.
func HashOf[T any](value T) Hash {
	sum := sha256.New()
	_ = json.NewEncoder(sum).Encode(value) // strings, integers and their lists cannot fail
	return Hash(sum.Sum(nil))
}
