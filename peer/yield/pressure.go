package yield

import (
	"fmt"
	"time"

	units "github.com/docker/go-units"
)

// Values of Pressure.Witness.
const (
	witnessPods  = "the pods stall"
	witnessProbe = "a serving thread would wait"
)

// Limits are limits in bytes per second. Unlimited means no limit.
type Limits struct{ Download, Upload, Background int64 }

func (r rates) limits() Limits {
	return Limits{int64(r[download]), int64(r[upload]), int64(r[background])}
}

// Pressure is the state of a Governor after its last sample.
type Pressure struct {
	// Disabled means that Config.Disable is set. Blind means that nothing can be measured.
	Disabled, Blind bool
	// Slowed means that transfers pause because they make Pods stall. Cause is what the Pods last waited for.
	Slowed bool
	Cause  Resource
	// SlowedLately means that Slowed was true within the last minute. Slowdowns often come and go, for example with each
	// image that is pulled.
	SlowedLately bool
	// Share is the share of time in which transfers run. It is below 1 also while Pods stall for other reasons, because
	// only pauses can show that.
	Share float64
	// Stalls are the smoothed stalls of the Pods that stall most, while transfers run. Own is the part of them that is
	// not known to depend on transfers.
	Stalls, Own Stalls
	// Limits are the configured limits, or the rates that the pauses leave to transfers that are slowed down.
	Limits Limits
	// Witness says in words what was measured.
	Witness string
}

// slowedLately is how long Pressure.SlowedLately stays true.
const slowedLately = time.Minute

// String returns the state as a sentence for people.
func (p Pressure) String() string {
	switch {
	case p.Disabled:
		return "not yielding: switched off"
	case p.Blind:
		return "not yielding: nothing tells how much the pods stall"
	case !p.Slowed:
		return "not slowed"
	}
	s := fmt.Sprintf("slowed to %s down, %s up: %s %.0f %% of the time on %s",
		formatRate(p.Limits.Download), formatRate(p.Limits.Upload), p.Witness, 100*p.Stalls[p.Cause], p.Cause)
	if own := p.Own[p.Cause]; own >= 0.01 {
		s += fmt.Sprintf(" (up to %.0f %% without a transfer)", 100*own)
	}
	return s
}

// Reason says in a few words why transfers are or recently were throttled. Otherwise it returns "". The text contains
// no numbers, because each change is written to the cluster's API server.
func (p Pressure) Reason() string {
	if !p.SlowedLately {
		return ""
	}
	return map[Resource]string{CPU: "Pods wait for the CPU", IO: "Pods wait for the disk", Memory: "Pods are short of memory"}[p.Cause]
}

func formatRate(n int64) string {
	if n >= Unlimited {
		return "unlimited"
	}
	return units.CustomSize("%.3g %s/s", float64(n), 1024, []string{"B", "KiB", "MiB", "GiB"})
}

// Pressure returns the state after the last sample.
func (g *Governor) Pressure() Pressure {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.last
}

// savePressure saves the state for Pressure. It logs when throttling starts and stops.
func (g *Governor) savePressure(r *regulator, pods []*pod, awaited bool, witness string, blind bool) {
	p := Pressure{Slowed: r.isSlowing() && !awaited, Blind: blind, Share: r.share, Cause: r.cause, Witness: witness}
	if awaited {
		p.Share = 1
	}
	for _, pod := range pods {
		for i, stalled := range pod.running {
			if stalled > p.Stalls[i] {
				p.Stalls[i], p.Own[i] = stalled, max(0, stalled-pod.effects[i].atLeast())
			}
		}
	}
	limits := g.max
	for d := range directions {
		if r.isSlowing() && d.mayPause(awaited) && r.speeds[d] > quietRate {
			limits[d] = min(limits[d], r.speeds[d])
		}
	}
	p.Limits = limits.limits()
	g.mu.Lock()
	before := g.last.SlowedLately
	if p.Slowed {
		g.slowedAt = time.Now()
	}
	p.SlowedLately = time.Since(g.slowedAt) < slowedLately
	g.last = p
	g.mu.Unlock()
	switch {
	case p.SlowedLately && !before:
		g.log.Info("transfers yield to the pods", "state", p.String())
	case !p.SlowedLately && before:
		g.log.Info("transfers are free again")
	}
}
