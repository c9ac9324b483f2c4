package distribution

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestReminder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		said := make(chan string, 8)
		r := &reminder{say: func(text string) { said <- text }}
		for _, text := range []string{"short", "long", "long", "long", "long", "last", ""} {
			r.set(text)
			time.Sleep(reminderDelay * 3 / 4)
		}
		if len(said) != 1 || <-said != "long" {
			t.Error("only the text that has lasted is said, and only once")
		}
	})
}
