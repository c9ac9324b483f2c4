//go:build linux

package components

import (
	"github.com/spf13/pflag"

	"github.com/shoal-project/shoal/cmd/shoal/internal/cli"
	"github.com/shoal-project/shoal/peer/yield"
)

// yieldFlags limit the node's resources that transfers can use.
type yieldFlags struct {
	download, upload cli.Size
	off              bool
	to               []string
}

func (f *yieldFlags) register(fl *pflag.FlagSet) {
	fl.Var(&f.download, "max-download", "limit of the bytes that the node receives per second, such as 200MiB (default: no limit)")
	fl.Var(&f.upload, "max-upload", "limit of the bytes that the node sends to other nodes per second (default: no limit)")
	fl.BoolVar(&f.off, "no-yield", false, "do not slow down while Pods wait for CPU, disk or memory")
	fl.StringArrayVar(&f.to, "yield-to", nil, "folder of a cgroup (v2) whose processes have precedence over transfers, like Pods (repeatable)")
}

// newGovernor returns the governor, which throttles transfers. It also lowers the priority of this process.
func (f *peerFlags) newGovernor() (*yield.Governor, error) {
	return yield.New(yield.Config{
		MaxDownload: int64(f.yield.download), MaxUpload: int64(f.yield.upload),
		Disable: f.yield.off, YieldTo: f.yield.to, KubeletDir: f.kubeletDir, HasPods: f.kubeletDir != "",
		LowerPriority: true, Registerer: f.Metrics, Logger: f.Log,
		Moved: func() (int64, int64) {
			if bt := f.running.swarm.Load(); bt != nil {
				return bt.Moved()
			}
			return 0, 0
		},
		Awaited: f.isAwaited,
	})
}

// isAwaited reports whether a Pod or a person waits for this node.
func (f *peerFlags) isAwaited() bool {
	node := f.running.peer.Load()
	return node != nil && (node.Awaited() || f.running.swarm.Load().IsAwaited())
}
