package layers

import "time"

// This file tells package peer when less important downloads may use the link. It does no I/O.
//
// Nothing tells a node how fast its link is. So it finds out by trial whether the link has room
// beside its most important downloads, the leaders. It measures their rate alone, and then lets the
// other downloads run. It holds these again as soon as the leaders fall behind that rate.

const (
	// MinHold is how long the leaders have the link alone. Their rate is measured in the second half, after connections
	// have sped up. The time doubles with each trial that slows them down, up to maxHold.
	MinHold, maxHold = 10 * time.Second, 2 * time.Minute
	// shareFor is how long the link is shared before the rate is measured again.
	shareFor = time.Minute
	// While the link is shared, the leaders may lose toleratedLoss of their bytes. Bytes arrive in bursts, so they may also
	// be behind by burstTime and burstBytes. On a full link, a trial costs them about a second.
	toleratedLoss = 0.1
	burstTime     = time.Second
	burstBytes    = 1 << 20
)

// LinkTrial decides whether other downloads may run beside the leaders. The zero value begins by holding them.
type LinkTrial struct {
	phase    sharePhase
	since    time.Time // when the phase began
	received int64     // by the leaders until then
	hold     time.Duration
	alone    float64 // the leaders' bytes per second without others
}

type sharePhase int

const (
	unobserved sharePhase = iota
	settling
	measuring
	sharing
)

// HasRoom takes how many bytes the leaders have received so far, and reports whether others may run.
func (s *LinkTrial) HasRoom(received int64, now time.Time) bool {
	begin := func(phase sharePhase, hold time.Duration) {
		s.phase, s.hold, s.since, s.received = phase, hold, now, received
	}
	age, got := now.Sub(s.since), float64(received-s.received)
	expected, burst := s.alone*age.Seconds(), s.alone*burstTime.Seconds()+burstBytes
	switch {
	case s.phase == unobserved || got < 0: // a leader has begun another attempt
		begin(settling, MinHold)
	case s.phase == settling && age >= s.hold/2:
		begin(measuring, s.hold)
	case s.phase == measuring && age >= s.hold/2:
		s.alone = got / age.Seconds()
		begin(sharing, s.hold)
	case s.phase != sharing:
	case got < (1-toleratedLoss)*expected-burst:
		begin(settling, min(2*s.hold, maxHold))
	case age >= shareFor || got > 2*expected+burst: // leaders that have sped up may be able to fill the link
		begin(settling, MinHold)
	}
	return s.phase == sharing
}
