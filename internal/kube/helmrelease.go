package kube

import (
	"cmp"
	"fmt"
	"strings"
)

// HelmRelease is the installation of Shoal. The zero value has the names of the manual.
type HelmRelease struct {
	Name, Namespace string
	// Subchart is the key under which a parent chart has Shoal's values, or "".
	Subchart string
}

// Upgrade returns the command that gives values of the form KEY=VALUE to a flag such as --set.
//
// For a subchart, the reader has to complete the command. With Shoal's own chart in it, Helm would
// delete everything else that the parent has installed.
func (r HelmRelease) Upgrade(flag string, values ...string) string {
	if r.Subchart != "" {
		prefix := r.Subchart + "."
		return fmt.Sprintf("helm upgrade RELEASE PARENT-CHART --reset-then-reuse-values %s %s",
			flag, prefix+strings.Join(values, ","+prefix))
	}
	return fmt.Sprintf("helm upgrade %s charts/shoal --namespace %s --reset-then-reuse-values %s %s",
		cmp.Or(r.Name, "shoal"), cmp.Or(r.Namespace, "shoal-system"), flag, strings.Join(values, ","))
}
