package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/testkit/testbed/regiontest"
	"github.com/shoal-project/shoal/internal/testkit/testbed/sample"
)

// connectionShare is how many limited connections carry as much as the machine can.
const connectionShare = 16

// compareConnections brings one file to one node, without and with a limit for each connection of its holder. The holder
// is first a mirror, and then a neighbour beside an empty mirror.
func (r *region) compareConnections(ctx context.Context) (figures, error) {
	// Go listens with Multipath TCP, whose sockets take no limit.
	r.Place.Command = func(args ...string) *exec.Cmd {
		cmd := r.command(args...)
		cmd.Env = append(cmd.Env, "GODEBUG=multipathtcp=0")
		return cmd
	}
	m, err := r.pushed(ctx, shape{r.size, 1})
	if err != nil {
		return nil, err
	}
	if _, err := r.deliverCold(ctx, m, r.registry, nodeOptions{}); err != nil {
		return nil, err
	}
	got := figures{}
	if err := errors.Join(r.removeLastNode(), r.compareLimited(ctx, m, r.Mirror, "mirror", got)); err != nil {
		return nil, err
	}
	if err := r.emptyMirror(ctx); err != nil {
		return nil, err
	}
	return got, r.compareLimited(ctx, m, r.Nodes[len(r.Nodes)-1], "neighbour", got)
}

// compareLimited adds the figures for one holder to got. The node that got the model with the limit keeps running.
func (r *region) compareLimited(ctx context.Context, m *modelImage, holder *regiontest.Daemon, name string, got figures) error {
	free, err := r.deliverToNewNode(ctx, m)
	if err != nil {
		return err
	}
	if err := r.removeLastNode(); err != nil {
		return err
	}
	rate := float64(m.size) / free.seconds
	limiting, stop := context.WithCancel(ctx)
	var limiter errgroup.Group
	limiter.Go(func() error { return limitSockets(limiting, holder.Pid(), int(rate/connectionShare)) })
	limited, err := r.deliverToNewNode(ctx, m)
	stop()
	got[name], got[name+"_mb_s"] = free.seconds/limited.seconds, rate/1e6
	return errors.Join(err, limiter.Wait())
}

func (r *region) deliverToNewNode(ctx context.Context, m *modelImage) (delivery, error) {
	n, err := r.startNode(ctx, nodeOptions{})
	if err != nil {
		return delivery{}, err
	}
	return r.deliver(ctx, m, n)
}

func (r *region) removeLastNode() error {
	n := r.Nodes[len(r.Nodes)-1]
	_ = n.Stop(10 * time.Second) // how it ends is not measured
	return sample.Remove(n.Dir)
}

// emptyMirror starts the mirror again without its data.
func (r *region) emptyMirror(ctx context.Context) error {
	r.Mirror.Kill()
	if err := sample.Remove(r.Mirror.Dir); err != nil {
		return err
	}
	return r.Mirror.Start(ctx)
}

// limitSockets lets each socket of a child process send at most rate bytes per second, until the socket is closed. It
// looks for new sockets until ctx ends. Accepted connections inherit the limit from their listener.
//
// The kernel paces the packets. A proxy would take CPU time from the programs, and nodes would dial past it.
func limitSockets(ctx context.Context, pid, rate int) error {
	process, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return fmt.Errorf("open process %d: %w", pid, err)
	}
	defer func() { _ = unix.Close(process) }()
	dir, limited := fmt.Sprintf("/proc/%d/fd/", pid), map[string]bool{}
	for retry.Sleep(ctx, 10*time.Millisecond) == nil {
		entries, err := os.ReadDir(dir)
		if err != nil {
			return err
		}
		for _, e := range entries {
			target, _ := os.Readlink(dir + e.Name()) // fails if it was closed meanwhile
			if limited[target] || !strings.HasPrefix(target, "socket:") {
				continue
			}
			limited[target] = true
			number, _ := strconv.Atoi(e.Name())
			if err := limitSocket(process, number, rate); err != nil {
				return fmt.Errorf("limit a socket of process %d (needs Linux 5.6): %w", pid, err)
			}
		}
	}
	return nil
}

func limitSocket(process, number, rate int) error {
	socket, err := unix.PidfdGetfd(process, number, 0)
	if err == nil {
		defer func() { _ = unix.Close(socket) }()
		err = unix.SetsockoptInt(socket, unix.SOL_SOCKET, unix.SO_MAX_PACING_RATE, rate)
	}
	if errors.Is(err, unix.EBADF) || errors.Is(err, unix.ENOTSOCK) {
		return nil // it was closed meanwhile
	}
	return err
}
