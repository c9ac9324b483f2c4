package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/testbed"
)

// startTrace writes how many bytes the links of registry, mirror and nodes have carried to the file of --trace, ten times per second,
// until stop is called.
func (r *region) startTrace(ctx context.Context) (stop func() error, err error) {
	if r.suite.flags.trace == "" {
		return func() error { return nil }, nil
	}
	f, err := os.Create(r.suite.flags.trace)
	if err != nil {
		return nil, err
	}
	hosts := []*testbed.Host{r.hosts[r.registry.Name], r.hosts[r.Mirror.Name]}
	for _, n := range r.Nodes {
		hosts = append(hosts, r.hosts[n.Name])
	}
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan error, 1)
	go func() { done <- writeTrace(ctx, f, hosts) }()
	return func() error {
		cancel()
		return errors.Join(<-done, f.Close())
	}, nil
}

func writeTrace(ctx context.Context, f *os.File, hosts []*testbed.Host) error {
	out := bufio.NewWriter(f)
	fmt.Fprint(out, "seconds")
	for _, h := range hosts {
		fmt.Fprintf(out, ",%s up,%s down", h.Name, h.Name)
	}
	fmt.Fprintln(out)
	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()
	begin := time.Now()
	for {
		fmt.Fprintf(out, "%.3f", time.Since(begin).Seconds())
		for _, h := range hosts {
			up, err1 := testbed.Counter(h.Port, "rx_bytes")
			down, err2 := testbed.Counter(h.Port, "tx_bytes")
			if err := errors.Join(err1, err2); err != nil {
				return err
			}
			fmt.Fprintf(out, ",%d,%d", up, down)
		}
		fmt.Fprintln(out)
		select {
		case <-ctx.Done():
			return out.Flush()
		case <-tick.C:
		}
	}
}
