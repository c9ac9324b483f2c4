// Package problem describes what goes wrong as one value: its reason, its remedy, and who must act.
// All components and the commands use it. It does no I/O.
//
// Code decides by Reason and Needs, never by a sentence. Within a process, a Problem travels as an
// error. Between processes, Reason and Needs travel as fields beside the sentence. Whoever hands
// the sentence to a tenant adds who must act (Needs.Note).
package problem

import "fmt"

// Problem is an error with what a program has to know about it.
type Problem struct {
	// Reason is one word, such as those of package stuck. It may be "". One that users see begins
	// with a capital letter, and is explained in the manual.
	Reason string
	// Err says what is wrong.
	Err error
	// Remedy says what to do. A command comes last, because long messages lose their middle.
	// Remedy is "" if there is none, or if Err has it, like the answer of another component.
	Remedy string
	// Needs are the rights for the remedy. They are 0 if no remedy is known.
	Needs Needs
}

// New returns a Problem whose Err is that of fmt.Errorf.
func New(format string, args ...any) *Problem {
	return &Problem{Err: fmt.Errorf(format, args...)}
}

// Advise returns p with a remedy, and the rights that it needs.
func (p Problem) Advise(needs Needs, format string, args ...any) *Problem {
	p.Needs, p.Remedy = needs, fmt.Sprintf(format, args...)
	return &p
}

// Error returns the sentence.
func (p *Problem) Error() string {
	if p.Remedy == "" {
		return p.Err.Error()
	}
	return p.Err.Error() + ": " + p.Remedy
}

// Unwrap returns p.Err.
func (p *Problem) Unwrap() error { return p.Err }

// RemedyNeeds returns p.Needs. Other errors that name a remedy have this method, too.
func (p *Problem) RemedyNeeds() Needs { return p.Needs }

// Needing marks an error whose text has a remedy already.
func Needing(needs Needs, err error) error { return &Problem{Err: err, Needs: needs} }

// NeedsOf returns the rights for all remedies in err, which may be nil.
func NeedsOf(err error) (all Needs) {
	for _, one := range flatten(err) {
		if known, ok := one.(interface{ RemedyNeeds() Needs }); ok {
			all |= known.RemedyNeeds()
		}
	}
	return all
}

// ReasonOf returns the outermost reason in err, or "".
func ReasonOf(err error) string {
	for _, one := range flatten(err) {
		if p, ok := one.(*Problem); ok && p.Reason != "" { //nolint:errorlint // it is unwrapped
			return p.Reason
		}
	}
	return ""
}

// ForTenant returns the sentence of err, and who must act.
func ForTenant(err error) string { return err.Error() + NeedsOf(err).Note() }

// flatten returns err, followed by all errors that it wraps or joins.
func flatten(err error) []error {
	all := []error{err}
	switch wrapper := err.(type) { //nolint:errorlint // this function unwraps errors itself
	case interface{ Unwrap() error }:
		all = append(all, flatten(wrapper.Unwrap())...)
	case interface{ Unwrap() []error }:
		for _, one := range wrapper.Unwrap() {
			all = append(all, flatten(one)...)
		}
	}
	return all
}
