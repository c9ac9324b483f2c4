package main

import (
	"context"

	"github.com/shoal-project/shoal/internal/testkit/testbed"
	"github.com/shoal-project/shoal/internal/testkit/testbed/program"
)

// process is a program that runs on a host.
type process struct {
	*program.Program
	host *testbed.Host
}

// startProcess starts a program, and waits until it logs that "what" and its admin server listen.
func startProcess(ctx context.Context, h *testbed.Host, what string, args ...string) (*process, error) {
	p, err := h.Start(ctx, what, args...)
	if err != nil {
		return nil, err
	}
	return &process{p, h}, nil
}
