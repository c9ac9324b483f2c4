//go:build linux

package components

import (
	"github.com/spf13/pflag"

	"github.com/shoal-project/shoal/cmd/shoal/internal/daemon"
)

// This file has a flag of release 0.0.1 that is ignored today.

func registerPackJobAliases(fl *pflag.FlagSet) {
	fl.String("kubeconfig", "", "")
	daemon.Deprecate(fl, "kubeconfig", "it is ignored: a Job reports to its hub with --token, and has no access to the API server")
}
