package sharedendpoint

import (
	"crypto/rand"
	"encoding/json"
	"sync"

	"github.com/shoal-project/shoal/internal/source/modelhub"
	"github.com/shoal-project/shoal/mirror/internal/manifests"
)

// publicNotes keeps on the disk what the source has answered without a token.
//
// The names of a repository's notes begin with a random text, which is a note itself. If the source hides one part of
// the repository, that text is removed, and so all other parts are hidden, too.
type publicNotes struct {
	notes manifests.Notes
	mu    sync.Mutex
}

// notePublic records the result of a question without a token.
func notePublic[T any](p *publicNotes, repository, what string, value T, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	prefix := string(p.notes.Read(repository))
	switch isRefusal, hidesModel := modelhub.IsRefusal(err); {
	case hidesModel:
		p.notes.Remove(repository)
	case isRefusal:
		p.notes.Remove(prefix + what)
	case err == nil:
		if prefix == "" {
			prefix = rand.Text()
			p.notes.Save(repository, []byte(prefix))
		}
		content, _ := json.Marshal(value) // texts and numbers cannot fail
		p.notes.Save(prefix+what, content)
	}
}

// readPublic returns the last value of notePublic. ok is false if there is none, or if it no longer counts.
func readPublic[T any](p *publicNotes, repository, what string) (value T, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	prefix := string(p.notes.Read(repository))
	ok = prefix != "" && json.Unmarshal(p.notes.Read(prefix+what), &value) == nil
	return value, ok
}

// prefixOf returns a text that changes when the notes of a repository no longer count.
func (p *publicNotes) prefixOf(repository string) string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return string(p.notes.Read(repository))
}
