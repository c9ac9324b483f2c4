package disktest

import (
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// HugeBytes returns how much of a file a program gets in pages of 2 MiB if it maps the file. That reads what is not in memory.
func HugeBytes(path string) (int64, error) {
	f, err := os.Open(path)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return 0, err
	}
	mapped, err := unix.Mmap(int(f.Fd()), 0, int(info.Size()), unix.PROT_READ, unix.MAP_SHARED|unix.MAP_POPULATE)
	if err != nil {
		return 0, err
	}
	defer unix.Munmap(mapped) //nolint:errcheck // it fails only for a wrong address
	all, err := os.ReadFile("/proc/self/smaps")
	if err != nil {
		return 0, err
	}
	_, own, _ := strings.Cut(string(all), strings.TrimPrefix(fmt.Sprintf("%p-", mapped), "0x"))
	_, value, _ := strings.Cut(own, "FilePmdMapped:")
	var kib int64
	_, err = fmt.Sscan(value, &kib)
	return kib << 10, err
}
