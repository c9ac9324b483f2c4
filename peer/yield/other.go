//go:build !linux

package yield

import (
	"context"
	"errors"
	"time"
)

// Only Linux can measure waits for the CPU, and change the priority of all threads. On other systems, only the
// configured limits have an effect.

type cpuProbe struct{}

func newCPUProbe() *cpuProbe { return new(cpuProbe) }

// Run implements the probe.
func (*cpuProbe) Run(context.Context) error {
	return errors.New("CPU probe: only Linux reports how long a thread waited for a CPU")
}

// Stalls implements Meter.
func (*cpuProbe) Stalls(time.Duration) (Stalls, error) { return Stalls{}, ErrNoPressure }

func (*cpuProbe) thread() int { return 0 }

func (*cpuProbe) pause() {}

func (*threads) set(priority, int) error {
	return errors.New("only on Linux can the priority of all threads be lowered")
}

func canLeaveIdle() error { return new(threads).set(priorityIdle, 0) }

type usageMeter struct{}

func newUsageMeter() *usageMeter { return new(usageMeter) }

func (*usageMeter) read() usage { return usage{} }
