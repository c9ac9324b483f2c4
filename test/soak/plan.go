package main

import (
	"math/rand/v2"
	"time"
)

// fault is one thing that goes wrong, once.
type fault struct {
	kind
	pick  int           // chooses among the processes of the kind's role
	after time.Duration // since the fault before it began
	lasts time.Duration // until the fault is removed; Shoal itself has to find damaged files and slow connections
}

// kind is what goes wrong with which role.
type kind struct{ what, role string }

func (k kind) String() string { return k.what + " " + k.role }

// What goes wrong.
const (
	kill       = "kill"       // SIGKILL, and a start some time later
	freeze     = "freeze"     // SIGSTOP, later SIGCONT
	disconnect = "disconnect" // no frame goes in or out
	fill       = "fill"       // something else takes all of the disk
	flip       = "flip"       // a byte of a file changes, and the modification time stays the same
	change     = "change"     // another program writes a byte of a file
	cut        = "cut"        // a file loses its end
	remove     = "remove"     // a file is deleted
	trickle    = "trickle"    // one connection that sends data becomes very slow
)

// Roles of processes.
const (
	node     = "node"
	mirror   = "mirror"
	tracker  = "tracker"
	registry = "registry"
)

// kinds are all kinds of faults. The registry's disk has no faults, because it is not part of Shoal. The tracker has no
// disk.
var kinds = []kind{
	{kill, node}, {kill, mirror}, {kill, tracker}, {kill, registry},
	{freeze, node}, {freeze, mirror}, {freeze, tracker}, {freeze, registry},
	{disconnect, node}, {disconnect, mirror}, {disconnect, tracker}, {disconnect, registry},
	{fill, node}, {fill, mirror},
	{flip, node}, {flip, mirror},
	{change, node}, {change, mirror}, {cut, node}, {cut, mirror}, {remove, node}, {remove, mirror},
	{trickle, node}, {trickle, mirror}, {trickle, registry},
}

const (
	// perRound is how often each kind happens in a round.
	perRound = 2
	// gap is the mean time between two faults, and maxLasts the longest duration of a fault. On average, about two
	// faults overlap.
	gap, maxLasts = 3 * time.Second, 12 * time.Second
)

// plan returns the faults of a round in their order. The same arguments always give the same faults.
func plan(seed uint64, round int) []fault {
	r := rand.New(rand.NewPCG(seed, uint64(round)))
	var all []fault
	for range perRound {
		for _, i := range r.Perm(len(kinds)) {
			all = append(all, fault{
				kind: kinds[i], pick: r.IntN(1 << 16),
				after: time.Duration(r.Int64N(int64(2 * gap))), lasts: time.Second + time.Duration(r.Int64N(int64(maxLasts-time.Second))),
			})
		}
	}
	return all
}
