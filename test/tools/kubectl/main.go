// Command kubectl is Kubernetes' kubectl. Tests start it hundreds of times, so it is no part of the
// program kubernetes, which initializes all servers at each start.
package main

import (
	"os"

	"k8s.io/component-base/cli"
	"k8s.io/kubectl/pkg/cmd"
)

func main() { os.Exit(cli.Run(cmd.NewDefaultKubectlCommand())) }
