package problem

import (
	"fmt"
	"strings"
)

// This file words remedies for people who have rights in only one namespace.

// The ClusterRoles of the chart's tenants.yaml.
const (
	ReaderRole = "shoal-model-reader"
	EditorRole = "shoal-model-editor"
)

// See returns the sentence, without a full stop, that recommends a command which only reads the user's namespace.
// Programs find such commands by this form, so the command has to name its namespace and must need no shell.
func See(command string) string { return "See `" + command + "`" }

// SeeModel recommends the command that explains a ModelDistribution.
func SeeModel(namespace, name string) string {
	return See("shoal explain --namespace " + namespace + " " + name)
}

// IsDenied reports whether err is RBAC's refusal of a request in a namespace. Quotas and policies answer with the same
// status, and need another remedy, so only the text tells them apart.
func IsDenied(namespace string, err error) bool {
	if err == nil {
		return false
	}
	_, why, isForbidden := strings.Cut(err.Error(), " is forbidden: User ")
	return isForbidden && strings.Contains(why, fmt.Sprintf("in the namespace %q", namespace))
}

// Restore returns the remedy if a namespace lacks an object that the chart has created there.
// It needs Helm.
func Restore(kind, name string) string {
	return fmt.Sprintf("A namespace that was deleted and created again lacks the %s %s: "+
		"run helm upgrade for Shoal with the same values, which restores it", kind, name)
}
