package disktest

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"syscall"

	"golang.org/x/sys/unix"
)

// firstLoop is far above the numbers that other programs use. They take the lowest free device.
const firstLoop = 1000

// attach sets d.loop to a new loop device, whose file the child process serves.
func (d *Disk) attach() error {
	file := d.Path("device")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		return err
	}
	defer os.Remove(file)
	conn, err := mountFUSE(file)
	if err != nil {
		return err
	}
	defer func() { _ = unix.Unmount(file, unix.MNT_DETACH) }() // the loop device keeps the file open
	number, err := addLoop()
	if err == nil {
		err = d.startDevice(conn, number)
	}
	conn.Close() // so that the connection ends with the child
	if err != nil {
		return err
	}
	return d.configureLoop(number, file)
}

func mountFUSE(file string) (*os.File, error) {
	fd, err := unix.Open("/dev/fuse", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("open /dev/fuse: %w", err)
	}
	conn := os.NewFile(uintptr(fd), "/dev/fuse")
	options := fmt.Sprintf("fd=%d,rootmode=%o,user_id=0,group_id=0,allow_other", fd, unix.S_IFREG)
	if err := unix.Mount("disktest", file, "fuse", 0, options); err != nil {
		conn.Close()
		return nil, fmt.Errorf("mount FUSE at %s: %w", file, err)
	}
	return conn, nil
}

// addLoop creates a loop device. One that exists would keep the disk's settings for its next user.
func addLoop() (number int, err error) {
	control, err := os.Open("/dev/loop-control")
	if err != nil {
		return 0, err
	}
	defer control.Close()
	for number = firstLoop; ; number++ {
		if err := unix.IoctlSetInt(int(control.Fd()), unix.LOOP_CTL_ADD, number); !errors.Is(err, unix.EEXIST) {
			return number, os.NewSyscallError("LOOP_CTL_ADD", err)
		}
	}
}

func (d *Disk) startDevice(conn *os.File, loop int) (err error) {
	args := []string{"-dir", d.cfg.Dir, "-size", fmt.Sprint(d.cfg.Size), "-loop", fmt.Sprint(loop)}
	cmd := exec.Command(d.cfg.Device, args...) //nolint:noctx // ended by Close
	cmd.ExtraFiles, cmd.Stderr = []*os.File{conn}, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM, Setpgid: true}
	if d.commands, err = cmd.StdinPipe(); err != nil {
		return err
	}
	if d.confirmed, err = cmd.StdoutPipe(); err != nil {
		return err
	}
	started := make(chan error)
	d.ended = make(chan error, 1)
	go func() {
		// Pdeathsig is sent when this thread ends. It would not end if another goroutine waited for the disk in it.
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		started <- cmd.Start()
		d.ended <- cmd.Wait()
	}()
	return <-started
}

func (d *Disk) configureLoop(number int, file string) error {
	content, err := os.OpenFile(file, os.O_RDWR|unix.O_DIRECT, 0)
	if err != nil {
		return err
	}
	defer content.Close()
	if _, err := content.Stat(); err != nil { // the kernel learns the size
		return err
	}
	if d.loop, err = os.OpenFile(fmt.Sprint("/dev/loop", number), os.O_RDWR, 0); err != nil {
		return err
	}
	err = unix.IoctlLoopConfigure(int(d.loop.Fd()), &unix.LoopConfig{
		Fd: uint32(content.Fd()), Info: unix.LoopInfo64{Flags: unix.LO_FLAGS_AUTOCLEAR | unix.LO_FLAGS_DIRECT_IO},
	})
	// With writeback throttling, a few held writes would keep all others back. Some kernels lack it.
	_ = d.setAttribute("queue/wbt_lat_usec", 0)
	return os.NewSyscallError("LOOP_CONFIGURE", err)
}

func (d *Disk) setAttribute(name string, value int64) error {
	return os.WriteFile(filepath.Join("/sys/block", filepath.Base(d.loop.Name()), name), fmt.Append(nil, value), 0o644)
}
