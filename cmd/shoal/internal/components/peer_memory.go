//go:build linux

package components

import (
	"cmp"
	"context"
	"net"
	"strconv"

	"github.com/spf13/pflag"

	"github.com/shoal-project/shoal/cmd/shoal/internal/cli"
	"github.com/shoal-project/shoal/cmd/shoal/internal/eviction"
	"github.com/shoal-project/shoal/peer/memory"
	"github.com/shoal-project/shoal/tracker/wire"
)

// reserveFlags decide how much memory the peer keeps available for Pods.
type reserveFlags struct {
	bytes        cli.Size
	kubeletToken string

	follower *eviction.Follower // nil with --memory-reserve, and without a kubelet
}

func (r *reserveFlags) register(fl *pflag.FlagSet) {
	fl.Var(&r.bytes, "memory-reserve",
		"memory that stays available to other processes (default: 1GiB more than the kubelet's eviction threshold)")
	fl.StringVar(&r.kubeletToken, "kubelet-token", "",
		"with --kubelet-dir: file with a token that has the right nodes/configz, to ask the kubelet for its eviction thresholds")
}

// prepare makes the peer follow the kubelet's eviction thresholds, unless --memory-reserve says what to do.
func (r *reserveFlags) prepare(f *peerFlags) error {
	if r.bytes > 0 || f.kubeletDir == "" {
		return nil
	}
	const defaultPort = 10250
	// The peer listens on this address, so it belongs to this machine. A wrong one is reported when the peer binds it.
	host, _, _ := net.SplitHostPort(f.Listen)
	r.follower = &eviction.Follower{
		Kubelet: func() string {
			port := cmp.Or(f.settings.Current().KubeletPort, defaultPort)
			return net.JoinHostPort(cmp.Or(host, "localhost"), strconv.Itoa(int(port)))
		},
		Allocatable: func() int64 { return f.settings.Current().AllocatableMemory },
		TokenFile:   r.kubeletToken, Sizes: memory.Sizes, Log: f.Log,
	}
	return f.Metrics.Register(r.follower)
}

func (r *reserveFlags) run(ctx context.Context) error {
	if r.follower != nil {
		r.follower.Run(ctx)
	}
	return nil
}

func (r *reserveFlags) thresholds() memory.Thresholds {
	if r.follower == nil {
		return memory.Thresholds{}
	}
	return r.follower.Thresholds()
}

func (r *reserveFlags) problems() []wire.Problem {
	if r.follower == nil {
		return nil
	}
	if message := r.follower.Problem(); message != "" {
		return []wire.Problem{{Reason: "EvictionThreshold", Message: message}}
	}
	return nil
}
