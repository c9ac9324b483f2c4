package signature

import (
	"errors"
	"fmt"

	"github.com/shoal-project/shoal/internal/oci/signature/modelsig"
)

// Refusal means that a model is not signed as a rule demands.
type Refusal struct {
	// Why is one line of less than 300 bytes. The same signatures give the same text.
	Why string
}

// Error implements error.
func (r *Refusal) Error() string { return r.Why }

func refuse(format string, args ...any) error { return &Refusal{fmt.Sprintf(format, args...)} }

// relevance orders the failures of several signatures. The user is told the most relevant one.
type relevance int

const (
	absent relevance = iota
	unreadable
	oversized
	attestation
	wrongSigner
	almostRight
)

// failure says why one signature does not count.
type failure struct {
	relevance relevance
	why       string
}

// Error implements error.
func (f *failure) Error() string { return f.why }

func fail(r relevance, format string, args ...any) error {
	return &failure{r, fmt.Sprintf(format, args...)}
}

func malformed(what string) error {
	return fail(unreadable, "%s has no signature that can be read: one is malformed or incomplete", what)
}

// mostRelevant returns the *Refusal for the failures of all signatures, whatever their order.
func mostRelevant(failures []error) error {
	best := &failure{absent, theImage + " has no signature"}
	for _, err := range failures {
		f, ok := errors.AsType[*failure](err)
		if ok && (f.relevance > best.relevance || f.relevance == best.relevance && f.why > best.why) {
			best = f
		}
	}
	return &Refusal{best.why}
}

func quote(text string, limit int) string { return modelsig.Quote(text, limit) }
