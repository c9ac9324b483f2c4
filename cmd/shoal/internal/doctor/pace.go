package doctor

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/shoal-project/shoal/internal/text/words"
	"github.com/shoal-project/shoal/internal/traffic/nodespeed"
)

// usualLink is 10 Gbit/s in bytes per second. It stands in for a link that reports no speed: few GPU nodes
// have less.
const usualLink = 10e9 / 8

const fasterDisk = "for larger models, set the Helm value peer.dir to a folder on a local NVMe disk, " +
	"raise the volume's throughput, or preload them"

// judgePace names the nodes whose disks are slower than their links. That is true of most cloud nodes, so it is
// advice, and does not change the exit code. size is that of the largest model, or 0.
func judgePace(r *Report, nodes map[string]nodespeed.Speeds, size int64) {
	var slow, fast, unknown []string
	for _, name := range slices.Sorted(maps.Keys(nodes)) {
		switch s := nodes[name]; {
		case s.WriteCache <= 0: // the node has reported no speeds
		case s.WriteRate <= 0:
			unknown = append(unknown, name)
		case s.WriteRate < cmp.Or(s.LinkRate, usualLink):
			slow = append(slow, name)
		default:
			fast = append(fast, name)
		}
	}
	if len(slow) > 0 {
		worst := slices.MaxFunc(slow, func(a, b string) int {
			return cmp.Or(cmp.Compare(diskWait(nodes[a], size), diskWait(nodes[b], size)),
				cmp.Compare(nodes[b].WriteRate, nodes[a].WriteRate))
		})
		r.add(CheckDisks, OK, words.Names(slow)+": "+describeSlowDisk(worst, nodes[worst], size), fasterDisk)
	}
	if len(fast) > 0 {
		r.add(CheckDisks, OK, words.Names(fast)+": the disk keeps up with the link, or with 10 Gbit/s if that reports no speed", "")
	}
	if len(unknown) > 0 {
		least := slices.MinFunc(unknown, func(a, b string) int { return cmp.Compare(nodes[a].WriteCache, nodes[b].WriteCache) })
		r.add(CheckDisks, OK, fmt.Sprintf("%s: the disk's rate is not known; it matters for models of more than about %s",
			words.Names(unknown), words.Bytes(nodes[least].WriteCache)), "")
	}
}

// diskWait returns how long a disk needs for the part of a model that cannot wait in memory.
func diskWait(s nodespeed.Speeds, size int64) time.Duration {
	return time.Duration(max(0, size-s.WriteCache)/s.WriteRate) * time.Second
}

func describeSlowDisk(node string, s nodespeed.Speeds, size int64) string {
	verdict, link := "sets", fmt.Sprintf("carries %d MB/s", s.LinkRate/1e6)
	if s.LinkRate == 0 {
		verdict, link = "probably sets", fmt.Sprintf("reports no speed; %.1f Gbit/s would keep up", float64(s.WriteRate)*8/1e9)
	}
	text := fmt.Sprintf("the disk, not the link, %s the pace of large models. %s writes about %d MB/s, and its link %s. "+
		"About %s can wait in memory", verdict, node, s.WriteRate/1e6, link, words.Bytes(s.WriteCache))
	switch wait := diskWait(s, size); {
	case wait > 0:
		return fmt.Sprintf("%s, so a model of %s needs the disk for about %s", text, words.Bytes(size), wait)
	case size > 0:
		return fmt.Sprintf("%s, which is enough for a model of %s", text, words.Bytes(size))
	}
	return text
}

// judgePages names the nodes whose models are in small pages. A download without Shoal gets no larger ones there, so this is
// advice.
func judgePages(r *Report, nodes []string) {
	if len(nodes) > 0 {
		r.add(CheckDisks, OK, words.Names(nodes)+": Linux gives models no pages of 2 MiB, so an engine that maps them loads more slowly",
			"put peer.dir on XFS with Linux 5.18 or later, or on ext4 with Linux 6.16 or later; "+
				"if it is there already, the node's memory is too fragmented")
	}
}
