//go:build linux

package components

import (
	"github.com/spf13/pflag"

	"github.com/shoal-project/shoal/cmd/shoal/internal/daemon"
)

// This file has the flags of release 0.0.1 that have other names today.

func (f *peerFlags) registerAliases(fl *pflag.FlagSet) {
	fl.BoolVar(&f.warm, "warm", false, "")
	daemon.Deprecate(fl, "warm", "use --all-in-memory")
}

// applyAliases lets a current name win, wherever it is set.
func (f *peerFlags) applyAliases(fl *pflag.FlagSet) {
	if !fl.Changed("all-in-memory") {
		f.allInMemory = f.warm
	}
}
