package yield

import "time"

// priority is the priority of this process's threads for the CPU.
type priority int

const (
	// priorityNormal is that of other processes, such as containerd. This process also has it while nearly idle, so
	// that it answers a request at once.
	priorityNormal priority = iota
	// priorityLow is nice 10. The process gets about a ninth of the time of a serving thread that wants the same CPU. A
	// serving thread that wakes up waits until our time slice ends. That takes about 3 ms (EEVDF's base slice). Many
	// requests need no more time than that.
	priorityLow
	// priorityIdle is SCHED_IDLE (sched(7)). A serving thread that wakes up gets the CPU at once. This process gets
	// what is left while all others sleep. If they never sleep, that is a 340th of a CPU.
	priorityIdle
)

const (
	// leastIdle is how much idle CPU time priorityIdle needs, in CPUs. With less, the process could not answer a
	// request in time.
	leastIdle = 0.1
	// lowShare is how much of each CPU a process with priorityLow gets at most if others want all of it.
	lowShare = 0.1
	// A process counts as doing nothing if it has used at most quietShare of a CPU in each of the last quietSteps steps.
	quietShare, quietSteps = 0.02, 8
)

// usage is the utilization, during one step, of the CPUs that this process may run on.
type usage struct {
	elapsed time.Duration
	cpus    int
	own     time.Duration // by this process
	idle    time.Duration // by nobody
}

// threads has the priority that each thread of this process was given, by its ID.
type threads map[int]priority

// priorityChooser chooses the priority of this process.
type priorityChooser struct {
	current priority
	quiet   int // steps in a row in which the process did almost nothing
	threads threads
}

// step returns the priority for the next step. awaited means that a Pod or a person waits for a transfer.
func (c *priorityChooser) step(u usage, awaited bool) priority {
	own, idle := u.own.Seconds()/u.elapsed.Seconds(), u.idle.Seconds()/u.elapsed.Seconds() // in CPUs
	if c.quiet++; own > quietShare {
		c.quiet = 0
	}
	switch {
	case awaited || c.quiet >= quietSteps:
		c.current = priorityNormal
	case c.current == priorityNormal && c.quiet > 0: // it still does almost nothing
	case c.current == priorityNormal:
		// Not priorityIdle at once: the CPU time that the process took with normal priority does not show how much the
		// other processes would leave to it.
		c.current = priorityLow
	case c.current == priorityLow && (idle > leastIdle || own > leastIdle+lowShare*float64(u.cpus)):
		c.current = priorityIdle
	case c.current == priorityIdle && own+idle < leastIdle:
		c.current = priorityLow
	}
	return c.current
}

// newPriorityChooser returns nil if the priority does not change while Run runs. That is also the case if the threads
// could not leave priorityIdle again. In that case, they get priorityLow.
func (g *Governor) newPriorityChooser() *priorityChooser {
	if !g.cfg.LowerPriority {
		return nil
	}
	err := canLeaveIdle()
	if err == nil {
		return new(priorityChooser)
	}
	g.log.Info("the process does not use the lowest CPU priority, because it could not leave it again (this needs CAP_SYS_NICE)", "error", err)
	if err := new(threads).set(priorityLow, 0); err != nil {
		g.log.Info("cannot lower the priority of the process", "error", err)
	}
	return nil
}

// choosePriority sets the priority of all threads, except for that of the probe.
func (g *Governor) choosePriority(chooser *priorityChooser, u usage, awaited bool) {
	before := chooser.current
	now := chooser.step(u, awaited)
	var probe int
	if g.probe != nil {
		probe = g.probe.thread()
	}
	if err := chooser.threads.set(now, probe); err != nil && now != before {
		g.log.Warn("cannot change the priority of the process", "error", err)
	}
}
