package main

import (
	"bytes"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/testkit/disktest/internal/behaviour"
)

// device decides when and how requests end. The queue of the loop device limits how many wait.
type device struct {
	mu        sync.Mutex
	blocks    *blocks
	behaviour behaviour.Behaviour
	held      []write
	busyUntil time.Time
}

// write is a request to write data, or to flush if there is none.
type write struct {
	data []byte
	off  int64
	done func(unix.Errno)
}

// behave changes the behaviour, also for the writes that are held.
func (d *device) behave(b behaviour.Behaviour) {
	d.mu.Lock()
	held := d.held
	d.behaviour, d.held = b, nil
	if b.Fault == behaviour.PowerOff {
		d.blocks.dropCache()
	}
	if b.Flip > 0 {
		d.blocks.flip(b.Flip)
	}
	d.mu.Unlock()
	for _, w := range held {
		d.write(w)
	}
}

func (d *device) read(p []byte, off int64) unix.Errno {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.behaviour.Fault == behaviour.PowerOff {
		return unix.EIO
	}
	d.blocks.read(p, off)
	if d.behaviour.Fault == behaviour.BadSector && bytes.Contains(p, []byte(d.behaviour.Marker)) {
		return unix.EIO
	}
	return 0
}

// write does not keep w.data.
func (d *device) write(w write) {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch b := d.behaviour; {
	case b.Fault == behaviour.None, b.Fault == behaviour.IgnoreFlushes, !bytes.Contains(w.data, []byte(b.Marker)):
		d.carryOut(w)
	case b.Fault == behaviour.BadSector:
		d.behaviour.Fault = behaviour.None
		d.carryOut(w)
	case b.Fault == behaviour.Hold:
		w.data = bytes.Clone(w.data)
		d.held = append(d.held, w)
	default:
		w.done(unix.EIO)
	}
}

// carryOut ends a request after those before it, as the rate allows. d.mu is held.
func (d *device) carryOut(w write) {
	if len(w.data) == 0 && d.behaviour.Fault != behaviour.IgnoreFlushes {
		d.blocks.flush()
	}
	d.blocks.write(w.data, w.off)
	if d.behaviour.Rate == 0 {
		w.done(0)
		return
	}
	takes := time.Duration(float64(len(w.data)) / d.behaviour.Rate * float64(time.Second))
	left := max(0, time.Until(d.busyUntil)) + takes
	d.busyUntil = time.Now().Add(left)
	time.AfterFunc(left, func() { w.done(0) })
}
