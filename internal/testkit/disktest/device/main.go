// Command device serves the file behind a loop device of package disktest, which starts it.
//
// File descriptor 3 is a FUSE connection. The command reads a behaviour.Behaviour from each line of
// stdin, and confirms it with one byte. When its parent ends, it removes the mount and the loop device.
//
// It is a process of its own, because a process that waits for its own disk cannot be killed.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"time"

	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/testkit/disktest/internal/behaviour"
)

func main() {
	size := flag.Int64("size", 0, "size of the device in bytes")
	dir := flag.String("dir", "", "where the file system is mounted")
	loop := flag.Int("loop", -1, "number of the loop device")
	flag.Parse()
	// The signals stay caught: the kernel can send one for each thread of a parent that ends.
	ctx, stop := signal.NotifyContext(context.Background(), unix.SIGTERM, unix.SIGPIPE)
	err := errors.Join(serve(ctx, *size), cleanUp(*dir, *loop))
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "test disk:", err)
		os.Exit(1)
	}
}

// serve returns when ctx or stdin ends. From then on, all requests to the loop device fail at once.
func serve(ctx context.Context, size int64) error {
	const fd = 3
	if err := unix.SetNonblock(fd, true); err != nil { // so that Close interrupts Read
		return err
	}
	conn := os.NewFile(fd, "/dev/fuse")
	defer conn.Close()
	d := &device{blocks: newBlocks()}
	ended := make(chan error, 2)
	go func() { ended <- serveFile(conn, size, d) }()
	go func() {
		var b behaviour.Behaviour
		for lines := json.NewDecoder(os.Stdin); lines.Decode(&b) == nil; fmt.Println() {
			d.behave(b)
		}
		ended <- nil
	}()
	select {
	case <-ctx.Done():
		return nil
	case err := <-ended:
		if errors.Is(err, unix.ENODEV) { // the loop device has closed the file
			return nil
		}
		return err
	}
}

func cleanUp(dir string, loop int) error {
	_ = unix.Unmount(dir, unix.MNT_DETACH) // if it is still in use, the loop device is busy
	control, err := os.Open("/dev/loop-control")
	if err != nil {
		return err
	}
	defer control.Close()
	for deadline := time.Now().Add(30 * time.Second); ; time.Sleep(10 * time.Millisecond) {
		err := unix.IoctlSetInt(int(control.Fd()), unix.LOOP_CTL_REMOVE, loop)
		if err == nil {
			return nil
		}
		if !errors.Is(err, unix.EBUSY) || time.Now().After(deadline) {
			return fmt.Errorf("remove /dev/loop%d: %w", loop, err)
		}
	}
}
