package yield

import (
	"time"

	"golang.org/x/time/rate"
)

const (
	// pauseRate is the highest limit during a pause: 16 GiB/s. The bytes of a pause can be reserved only a Burst at a
	// time. That takes about 0.1 ms at this rate, and 64 times as long at Unlimited.
	pauseRate = 16 << 30
	// pauseGrace is how much longer than its slice a pause lasts. If the next slice is paused too, the Governor has this
	// time to say so before the transfers wake up.
	pauseGrace = 4 * time.Millisecond
)

// pause makes all users of the limiter wait for d, by reserving the bytes of that time.
//
// A limit of 0 would not do: a transfer that waits for a limiter does not wake up when the limit rises. And this pause
// ends by itself, even if the Governor gets no CPU.
func pause(l *rate.Limiter, d time.Duration) {
	limit := min(l.Limit(), pauseRate)
	l.SetLimit(limit)
	for left := l.Tokens() + float64(limit)*(d+pauseGrace).Seconds(); left >= 1; left -= Burst {
		l.ReserveN(time.Now(), int(min(left, Burst)))
	}
}
