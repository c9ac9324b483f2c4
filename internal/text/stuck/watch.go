package stuck

import "time"

const (
	// After is how long a transfer with an error may go without progress. It outlasts the restart of a mirror.
	After = 20 * time.Second
	// AfterSilence is the same without an error. By then, a dead connection has been replaced.
	AfterSilence = 45 * time.Second
	// minReceived is how many received bytes count as progress. On a slow link, a whole piece can take minutes.
	minReceived = 64 << 10
	// keepCause is how long a cause stays while the errors change. Each change is a write to the API server.
	keepCause = 30 * time.Second
)

// Sample is the state of a transfer at one moment.
type Sample struct {
	// Verified and Received are bytes. They may fall, for example when an attempt begins.
	Verified, Received int64
	// Cause is that of the current error, or zero.
	Cause Cause
	// Excused means that the transfer waits for something that makes progress, such as a more important model.
	Excused bool
	// Patience replaces AfterSilence if it is longer.
	Patience time.Duration
}

// Watch finds out whether one transfer is stuck. It knows nothing about causes: it looks only at progress. The zero
// value is a transfer that has just begun.
//
// Only bytes beyond the most that were ever verified end an error. Otherwise, attempts that receive the same wrong
// bytes again and again would look like progress.
type Watch struct {
	since              time.Time // of the last progress
	verified, received int64
	cause              Cause // of an error since then
	causeAt            time.Time
}

// Observe takes a sample, and returns why the transfer is stuck. The result is zero if it is not.
func (w *Watch) Observe(s Sample, now time.Time) Cause {
	hasError := s.Cause.Reason != "" || w.cause.Reason != ""
	w.received = min(w.received, s.Received)
	switch {
	case w.since.IsZero(), s.Verified > w.verified, !hasError && s.Received-w.received >= minReceived,
		s.Excused && s.Cause.Reason == "":
		*w = Watch{since: now, verified: max(w.verified, s.Verified), received: s.Received}
	}
	if s.Cause.Reason != "" && (w.cause.Reason == "" || now.Sub(w.causeAt) >= keepCause) {
		w.cause, w.causeAt = s.Cause, now
	}
	switch waited := now.Sub(w.since); {
	case w.cause.Reason != "" && waited >= After:
		return w.cause
	case waited >= max(AfterSilence, s.Patience):
		return Because(NoProgress, "the model makes no progress on this node, and there is no error")
	}
	return Cause{}
}

// Forget tells the Watch that the verified bytes were removed, so that fetching them again is progress.
func (w *Watch) Forget() { w.verified = 0 }
