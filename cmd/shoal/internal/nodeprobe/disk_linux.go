package nodeprobe

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// The disk is loaded for trialTime, or until it has written trialBytes. That is twice the burst of a volume
	// whose limit applies to each second.
	trialTime, trialBytes = 2 * time.Second, 1 << 30
	// Linux splits a write into requests that run in parallel. All writes go to the same place, to need little room.
	trialWrite = 16 << 20
)

// OpenScratch creates a file without a name in dir. Its writes bypass the page cache, so nothing stays to be
// written later.
func OpenScratch(dir string) (*os.File, error) {
	return os.OpenFile(dir, os.O_WRONLY|unix.O_TMPFILE|unix.O_DIRECT, 0o600)
}

// WriteRate returns how many bytes per second the disk with dir writes. It fails if scratch is on another one.
func WriteRate(scratch *os.File, dir string) (int64, error) {
	var own, other unix.Stat_t
	if err := errors.Join(unix.Fstat(int(scratch.Fd()), &own), unix.Stat(dir, &other)); err != nil {
		return 0, err
	}
	if own.Dev != other.Dev {
		return 0, fmt.Errorf("%s is on another file system than %s", dir, scratch.Name())
	}
	// O_DIRECT needs aligned memory.
	data, err := unix.Mmap(-1, 0, trialWrite, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON)
	if err != nil {
		return 0, err
	}
	defer func() { _ = unix.Munmap(data) }()
	_, _ = rand.Read(data) // some disks skip zeros
	return timeWrites(func() (int, error) {
		n, err := scratch.WriteAt(data, 0)
		return n, errors.Join(err, scratch.Sync()) // a disk's cache would absorb writes to one place
	})
}

func timeWrites(write func() (int, error)) (rate int64, err error) {
	began, written := time.Now(), 0
	for written < trialBytes && time.Since(began) < trialTime {
		n, err := write()
		if err != nil {
			return 0, err
		}
		written += n
	}
	return int64(float64(written) / time.Since(began).Seconds()), nil
}
