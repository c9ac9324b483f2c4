package client

import (
	"context"
	"crypto/rand"
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/shoal-project/shoal/tracker/internal/delta"
	"github.com/shoal-project/shoal/tracker/wire"
)

// sentMessages are the messages of which only changes are sent.
type sentMessages struct {
	desired sender[delta.Sent]
	report  sender[wire.Progress]
	blobs   sender[blobList]
}

// newSentMessages lets all kinds take turns. Otherwise a busy tracker would get one more
// connection from each node, and keep it.
func newSentMessages() *sentMessages {
	turn := make(chan struct{}, 1)
	return &sentMessages{
		desired: sender[delta.Sent]{turn: turn},
		report:  sender[wire.Progress]{turn: turn},
		blobs:   sender[blobList]{turn: turn},
	}
}

// sender remembers the last message of one kind that the tracker has accepted.
type sender[T any] struct {
	turn    chan struct{} // a lock that is held during requests, because each builds on the one before
	base    T
	version string
}

// send calls patch with what the tracker has, and again with the zero value if the tracker has lost
// that. patch calls step for each of its requests, and returns what the tracker has afterwards.
func (s *sender[T]) send(ctx context.Context, patch func(T, stepper) (T, error)) error {
	select {
	case s.turn <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	defer func() { <-s.turn }()
	version := s.version
	step := func(more bool) delta.Step {
		next := delta.Step{Base: version, Version: rand.Text(), More: more}
		version = next.Version
		return next
	}
	next, err := patch(s.base, step)
	if hasStatus(err, http.StatusConflict) {
		var empty T
		version = ""
		next, err = patch(empty, step)
	}
	if err == nil || IsOverLimit(err) {
		s.base, s.version = next, version
	}
	return err
}

// stepper returns the Step of the next request.
type stepper func(more bool) delta.Step

// polled has the last reply to each long poll, so that the tracker can answer with changes.
type polled struct {
	mu      sync.Mutex
	replies map[string]polledReply
}

type polledReply struct {
	wire.DesiredReply
	at time.Time
}

func (p *polled) get(question string) wire.DesiredReply {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.replies[question].DesiredReply
}

// put also forgets the questions that nobody asks any more.
func (p *polled) put(question string, reply wire.DesiredReply) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.replies == nil {
		p.replies = map[string]polledReply{}
	}
	maps.DeleteFunc(p.replies, func(_ string, r polledReply) bool {
		return time.Since(r.at) > 2*wire.MaxWait
	})
	p.replies[question] = polledReply{reply, time.Now()}
}

// cloneModels returns a deep copy, which callers may modify without changing later replies.
func cloneModels(models []wire.DesiredModel) []wire.DesiredModel {
	models = slices.Clone(models)
	for i := range models {
		m := &models[i]
		m.Nodes, m.Requested = slices.Clone(m.Nodes), slices.Clone(m.Requested)
		m.Images, m.ImageLogins = slices.Clone(m.Images), maps.Clone(m.ImageLogins)
		m.Labels = maps.Clone(m.Labels)
		if m.Login != nil {
			m.Login = new(*m.Login)
		}
	}
	return models
}
