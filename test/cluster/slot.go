package cluster

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// Slot is the place of a world on this machine, from 0 to Slots-1. Each slot has its own addresses,
// interface, cgroup and lock, so worlds in different slots can run at the same time.
type Slot int

// Slots is how many worlds a machine can have. Their addresses lie between 10.99.0.0 and 10.127.255.255.
const Slots = 4

// MachineIP is the address at which the hosts and Pods of every world reach this machine.
const MachineIP = "10.99.255.254"

// network returns the second byte of the hosts' addresses: slot 0 has 10.99.0.0/16, and slot 1 has
// 10.107.0.0/16. The ranges of Pods follow it.
func (s Slot) network() int { return 99 + 8*int(s) }

// hostIP returns the address of a host from its last two bytes.
func (s Slot) hostIP(third, fourth int) string {
	return fmt.Sprintf("10.%d.%d.%d", s.network(), third, fourth)
}

func (s Slot) routerIP() string { return s.hostIP(0, 1) }

// machineIP returns the address from which this machine connects to the hosts.
func (s Slot) machineIP() string { return s.hostIP(255, 254) }

// podRange returns the addresses of Pods: 24 bits for a node, 16 for a cluster, and 14 for those that this
// machine reaches. Clusters and nodes count from 1.
func (s Slot) podRange(cluster, node, bits int) string {
	return fmt.Sprintf("10.%d.%d.0/%d", s.network()+1+cluster, node, bits)
}

// device returns this machine's interface to the world.
func (s Slot) device() string { return fmt.Sprint("shoal", int(s)) }

// group returns the cgroup with all processes of the world, including those of Pods. It has one folder in
// each hierarchy of cgroup v1, or a single folder in v2.
func (s Slot) group() string {
	if s == 0 {
		return "shoal-cluster"
	}
	return fmt.Sprint("shoal-cluster-", int(s))
}

// lockFile is locked while a process uses the slot. Leave writes the folder of the world into it.
func (s Slot) lockFile() string { return "/run/lock/" + s.group() }

// ErrBusy means that another world has the slot, in this process or in another one.
var ErrBusy = errors.New("a test or a command is at work with a cluster on this machine: wait for its end")

// acquire locks the slot until release is called, or until this process ends.
func (s Slot) acquire() (release func(), err error) {
	if err := os.MkdirAll(filepath.Dir(s.lockFile()), 0o755); err != nil {
		return nil, err
	}
	f, err := os.OpenFile(s.lockFile(), os.O_CREATE|os.O_RDWR, 0o644)
	if err != nil {
		return nil, err
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		f.Close()
		return nil, ErrBusy
	}
	return func() {
		// Closing is not enough: a child that is being started has the file open for a moment.
		_ = unix.Flock(int(f.Fd()), unix.LOCK_UN)
		f.Close()
	}, nil
}

// leftIn returns the folder of the world that Leave has left running, or "" if there is none.
func (s Slot) leftIn() (string, error) {
	raw, err := os.ReadFile(s.lockFile())
	if err != nil || len(raw) == 0 {
		return "", err
	}
	pids, err := members(s.group())
	if len(pids) == 0 {
		return "", err // the machine was started anew since then
	}
	return string(raw), nil
}
