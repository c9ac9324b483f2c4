// Package disktest gives tests and benchmarks a real file system on a disk that is slow, holds or
// fails writes, or loses power. It needs Linux with FUSE and loop devices, root, and mkfs.
//
// The disk is a new loop device. A child process keeps its content in memory. If the caller is killed,
// that process removes the mount and the device. If both are killed, a mount stays on which nothing
// can hang, and umount removes it. Reads are never slow or held.
//
// Its tests are in test/disks.
package disktest

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/testkit/disktest/internal/behaviour"
	"github.com/shoal-project/shoal/internal/testkit/testbed/program"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// FileSystem is a type of file system. It is mounted with its default options.
type FileSystem string

// The values of FileSystem.
const (
	Ext4 FileSystem = "ext4"
	XFS  FileSystem = "xfs"
)

// Writes selects the writes that contain this text. A file system gives up if its journal cannot be
// written. To harm only some files, put a text into each 4 KiB of them.
type Writes string

// All selects all writes and flushes.
const All Writes = ""

// Config describes a disk.
type Config struct {
	Device     string     // the program that BuildDevice has returned
	Dir        string     // where it is mounted; New creates the folder
	Size       int64      // in bytes. Zeros need no memory
	FileSystem FileSystem // default: Ext4
	Rate       float64    // of writes, in bytes per second; 0: no limit
}

// Disk is a mounted disk. Its methods must not be called concurrently.
type Disk struct {
	cfg       Config
	loop      *os.File
	commands  io.WriteCloser
	confirmed io.Reader
	ended     chan error // the result of the child process
}

// BuildDevice builds the program for Config.Device into dir.
func BuildDevice(ctx context.Context, dir string) (string, error) {
	return program.Build(ctx, dir, "github.com/shoal-project/shoal/internal/testkit/disktest/device")
}

// New creates an empty disk, and mounts it. The caller closes it.
func New(ctx context.Context, cfg Config) (*Disk, error) {
	if os.Geteuid() != 0 {
		return nil, errors.New("a test disk needs root: run it with sudo")
	}
	if err := os.MkdirAll(cfg.Dir, 0o755); err != nil {
		return nil, err
	}
	cfg.FileSystem = cmp.Or(cfg.FileSystem, Ext4)
	d := &Disk{cfg: cfg}
	err := d.attach()
	if err == nil {
		err = d.format(ctx)
	}
	if err == nil {
		err = d.mount()
	}
	if err != nil {
		return nil, fmt.Errorf("create a test disk: %w", errors.Join(err, d.Close()))
	}
	return d, nil
}

func (d *Disk) format(ctx context.Context) error {
	args := []string{"-q", "-K"}
	if d.cfg.FileSystem == Ext4 { // lazy initialisation would write in the background
		args = []string{"-q", "-b4096", "-Enodiscard,lazy_itable_init=0"}
	}
	mkfs := exec.CommandContext(ctx, "mkfs."+string(d.cfg.FileSystem), append(args, d.loop.Name())...)
	if out, err := mkfs.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", mkfs, err, out)
	}
	return nil
}

func (d *Disk) mount() error {
	if err := d.Work(); err != nil {
		return err
	}
	return os.NewSyscallError("mount", unix.Mount(d.loop.Name(), d.cfg.Dir, string(d.cfg.FileSystem), 0, ""))
}

// Path returns a path on the disk.
func (d *Disk) Path(names ...string) string { return filepath.Join(d.cfg.Dir, filepath.Join(names...)) }

// Hold lets writes wait until Work, Fail or CutPower. A process that waits for one cannot end.
func (d *Disk) Hold(w Writes) error { return d.behave(behaviour.Hold, w) }

// Fail ends writes with an I/O error, including those that are held.
func (d *Disk) Fail(w Writes) error { return d.behave(behaviour.Fail, w) }

// IgnoreFlushes lets CutPower drop all that is written from now on. Unlike Hold, it lets nothing wait.
func (d *Disk) IgnoreFlushes() error { return d.behave(behaviour.IgnoreFlushes, All) }

// FailReads ends reads that contain the text with an I/O error until it is written again, like a bad sector.
func (d *Disk) FailReads(w Writes) error { return d.behave(behaviour.BadSector, w) }

// Work ends Hold, Fail and IgnoreFlushes.
func (d *Disk) Work() error { return d.behave(behaviour.None, All) }

// CutPower drops all that was not flushed. Kill the programs that use the disk, and call Remount.
func (d *Disk) CutPower() error { return d.behave(behaviour.PowerOff, All) }

func (d *Disk) behave(fault behaviour.Fault, w Writes) error {
	return d.send(behaviour.Behaviour{Fault: fault, Marker: string(w), Rate: d.cfg.Rate})
}

func (d *Disk) send(b behaviour.Behaviour) error {
	err := json.NewEncoder(d.commands).Encode(b)
	if err == nil {
		_, err = io.ReadFull(d.confirmed, make([]byte, 1))
	}
	return err
}

// Remount mounts the disk as after a restart: it works, nothing of it is in the page cache, and the
// mounts below it are gone. It waits until no program uses the disk.
func (d *Disk) Remount(ctx context.Context) error {
	if err := unix.Unmount(d.cfg.Dir, unix.MNT_DETACH); err != nil {
		return fmt.Errorf("unmount %s: %w", d.cfg.Dir, err)
	}
	err := wait.Poll(ctx, func(context.Context) error {
		f, err := os.OpenFile(d.loop.Name(), os.O_RDONLY|os.O_EXCL, 0) // fails while it is mounted anywhere
		if err != nil {
			return err
		}
		defer f.Close()
		return wait.Final(unix.IoctlSetInt(int(f.Fd()), unix.BLKFLSBUF, 0))
	})
	if err != nil {
		return err
	}
	return d.mount()
}

// Sync waits until everything is on the disk.
func (d *Disk) Sync() error {
	f, err := os.Open(d.cfg.Dir)
	if err != nil {
		return err
	}
	defer f.Close()
	return os.NewSyscallError("syncfs", unix.Syncfs(int(f.Fd())))
}

// LimitDirty gives this disk a limit of its own for dirty pages. It needs Linux 6.2.
func (d *Disk) LimitDirty(bytes int64) error {
	return errors.Join(d.setAttribute("bdi/max_bytes", bytes), d.setAttribute("bdi/strict_limit", 1))
}

// Close removes the disk and the mounts below it, without waiting for writes. End its programs first.
func (d *Disk) Close() error {
	if d.ended == nil {
		return nil
	}
	if d.loop != nil {
		d.loop.Close()
	}
	_ = d.commands.Close() // fails if the process has ended
	return <-d.ended
}
