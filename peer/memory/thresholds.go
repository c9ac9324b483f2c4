package memory

import "slices"

// Thresholds say how many bytes have to be available, so that the kubelet evicts no Pod. The zero value means that
// nothing is known.
type Thresholds struct {
	// Node is for the whole machine (memory.available), and Pods for the cgroup of all Pods
	// (allocatableMemory.available).
	Node, Pods int64
	// Complete means that Node includes the soft threshold and the minimum reclaim.
	Complete bool
}

// assumedShare is the part of the machine's memory that stands in for unknown thresholds: one tenth.
const assumedShare = 10

// above returns what is left of the limits above the thresholds. Free memory can become negative.
func (l limits) above(t Thresholds) limits {
	l = slices.Clone(l)
	for i := range l {
		if i == len(l)-1 {
			l[i].free -= t.Node
		} else {
			l[i].free -= t.Pods
		}
	}
	return l
}

// spare returns how many bytes processes can still take before the kubelet may evict Pods.
//
// It is for deactivating pages, which leaves them in memory. So it can assume a high threshold without any loss.
func (l limits) spare(t Thresholds) int64 {
	if !t.Complete {
		t.Node = max(t.Node, l[len(l)-1].size/assumedShare)
	}
	return l.above(t).available()
}

// Sizes returns the hard memory limits of this process's cgroup and of those above it, and last the size of the machine's
// memory. All are bytes.
func Sizes() ([]int64, error) {
	all, err := readLimitsOf(hardFilesV2)
	var sizes []int64
	for _, l := range all {
		sizes = append(sizes, l.size)
	}
	return sizes, err
}
