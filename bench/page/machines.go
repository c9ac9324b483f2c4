package main

import (
	"fmt"
	"slices"
)

// The results of single comparisons can be renewed on another machine. So rows name their machine, by a letter.

// Machines returns the machines of bench/fanout, bench/fast and bench/rival, in the order of their letters.
func (m measured) Machines() (machines []string) {
	for _, r := range m.Fanout {
		if r.Name == "" { // a baseline names no machine
			machines = append(machines, r.Machine)
		}
	}
	for _, l := range slices.Concat(m.fast, m.WithDragonfly, m.Rival) {
		machines = append(machines, l.Machine)
	}
	slices.Sort(machines)
	return slices.Compact(machines)
}

// Letter returns the letter of a machine, or "" if it has none.
func (m measured) Letter(machine string) string {
	i := slices.Index(m.Machines(), machine)
	if i < 0 {
		return ""
	}
	return fmt.Sprintf("%c", 'A'+i)
}
