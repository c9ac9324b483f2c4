package nodespeed

import (
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// diskStat returns the counters of the block device with dir. It returns "" if there is none, as for
// tmpfs, NFS and Btrfs.
func diskStat(dir string) string {
	var stat unix.Stat_t
	if unix.Stat(dir, &stat) != nil {
		return ""
	}
	raw, _ := os.ReadFile(fmt.Sprintf("/sys/dev/block/%d:%d/stat", unix.Major(stat.Dev), unix.Minor(stat.Dev)))
	return string(raw)
}
