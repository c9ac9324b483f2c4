//go:build linux

package cli

import (
	"errors"
	"fmt"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/docker/go-units"
	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/text/userinput"
)

// GiB is for the defaults of flags.
const GiB = 1 << 30

// Size is the value of a flag for a number of bytes, such as 500GiB.
type Size int64

// Set implements pflag.Value.
func (s *Size) Set(text string) error {
	n, err := userinput.ParseSize(text)
	if err == nil {
		*s = Size(n)
	}
	return err
}

// String implements pflag.Value. The help text shows no default if it is "0".
func (s *Size) String() string {
	if *s == 0 {
		return "0"
	}
	return units.BytesSize(float64(*s))
}

// Type implements pflag.Value.
func (s *Size) Type() string { return "bytes" }

// KeepFreeHelp describes a flag with a KeepFree.
const KeepFreeHelp = "how much of the file system stays free: bytes, such as 50GiB, or a share, such as 20%"

// KeepFree is the value of a flag for how much of a file system stays free.
type KeepFree struct {
	Bytes   Size
	Percent int64 // of the file system's size; 0 means that Bytes applies
}

// Set implements pflag.Value.
func (k *KeepFree) Set(text string) error {
	share, ok := strings.CutSuffix(strings.TrimSpace(text), "%")
	if !ok {
		k.Percent = 0
		return k.Bytes.Set(text)
	}
	percent, err := strconv.ParseUint(strings.TrimSpace(share), 10, 7)
	if err != nil || percent > 99 {
		return errors.New("want bytes, such as 50GiB, or a share from 0% to 99%")
	}
	*k = KeepFree{Percent: int64(percent)}
	return nil
}

// String implements pflag.Value.
func (k *KeepFree) String() string {
	if k.Percent > 0 {
		return fmt.Sprintf("%d%%", k.Percent)
	}
	return k.Bytes.String()
}

// Type implements pflag.Value.
func (k *KeepFree) Type() string { return "bytes" }

// BytesIn returns how many bytes stay free in the file system of dir, which need not exist yet. If it
// cannot be reached, its parent counts: a mirror has to start while its disk fails.
func (k *KeepFree) BytesIn(dir string) (int64, error) {
	if k.Percent == 0 {
		return int64(k.Bytes), nil
	}
	dir, err := filepath.Abs(dir)
	if err != nil {
		return 0, err
	}
	var st unix.Statfs_t
	for err = unix.Statfs(dir, &st); err != nil && dir != "/"; err = unix.Statfs(dir, &st) {
		dir = filepath.Dir(dir)
	}
	if err != nil {
		return 0, fmt.Errorf("--keep-free: size of the file system of %s: %w", dir, err)
	}
	return int64(st.Blocks) * st.Bsize / 100 * k.Percent, nil // no file system has 8 EiB
}
