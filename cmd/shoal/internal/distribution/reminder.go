package distribution

import (
	"sync"
	"time"
)

// reminderDelay is how long a step may take before a command says what it waits for.
const reminderDelay = 5 * time.Second

// reminder says a text once it has been true for reminderDelay.
type reminder struct {
	say func(text string)

	mu    sync.Mutex
	text  string
	timer *time.Timer
}

// set replaces the text. After set(""), nothing is said.
func (r *reminder) set(text string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if text == r.text {
		return
	}
	if r.text = text; r.timer != nil {
		r.timer.Stop()
	}
	if text == "" {
		return
	}
	r.timer = time.AfterFunc(reminderDelay, func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		if r.text == text {
			r.say(text)
		}
	})
}
