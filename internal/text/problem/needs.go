package problem

import (
	"slices"
	"strings"

	"github.com/dustin/go-humanize/english"
)

// Needs is a set of rights that a remedy needs. Reports have it as a number, so new ones come last.
type Needs uint16

const (
	Tenant         Needs = 1 << iota // the role admin of the namespace is enough
	Helm                             // Shoal's Helm values
	Doctor                           // shoal doctor
	Nodes                            // disks, labels and settings of nodes
	OwnPods                          // Shoal's Pods and their logs
	ClusterObjects                   // namespaces, quotas, volumes, and the clusters of a hub
	Models                           // creating, changing, signing or deleting a ModelDistribution
	Registry                         // the images, storage and logs of a registry
)

const administrator = "the cluster's administrator"

// rights are those beyond Tenant. Those of one actor follow each other.
var rights = []struct {
	need Needs
	// name is for statuses, and is permanent. actor and topic are for the note.
	name, actor, topic string
}{
	{Helm, "Helm", administrator, "Helm"},
	{Doctor, "Doctor", administrator, "shoal doctor"},
	{Nodes, "Nodes", administrator, "nodes"},
	{OwnPods, "ShoalPods", administrator, "Shoal's own Pods"},
	{ClusterObjects, "ClusterObjects", administrator, "the cluster's objects"},
	{Models, "ModelDistributions", "a user with the ClusterRole " + EditorRole, "ModelDistributions"},
	{Registry, "Registry", "whoever runs the registry", "its images and logs"},
}

// Names returns the rights beyond Tenant, as a status has them.
func (n Needs) Names() (names []string) {
	for _, r := range rights {
		if n&r.need != 0 {
			names = append(names, r.name)
		}
	}
	return names
}

// NeedsNamed reverses Names. It ignores the names of later releases.
func NeedsNamed(names []string) (n Needs) {
	for _, r := range rights {
		if slices.Contains(names, r.name) {
			n |= r.need
		}
	}
	return n
}

// Note returns who must act, for the end of a message. It is "" if a namespace's admin needs nobody
// else. For example:
//
//	(Who must act: the cluster's administrator, for Helm and nodes.)
func (n Needs) Note() string {
	if who := n.Who(); who != "" {
		return " (" + who + ".)"
	}
	return ""
}

// Who returns the words of Note, without its brackets and its full stop.
func (n Needs) Who() string {
	var actors []string
	topics := map[string][]string{}
	for _, r := range rights {
		if n&r.need != 0 {
			actors, topics[r.actor] = append(actors, r.actor), append(topics[r.actor], r.topic)
		}
	}
	if len(actors) == 0 {
		return ""
	}
	var parts []string
	for _, actor := range slices.Compact(actors) {
		parts = append(parts, actor+", for "+english.WordSeries(topics[actor], "and"))
	}
	return "Who must act: " + strings.Join(parts, "; ")
}
