package tenant

import (
	"regexp"
	"strings"
)

// notePrefix begins the note of WhoActs.
const notePrefix = " (Who must act: "

// topic is something that the role admin of a namespace does not cover, and the words by which remedies name it.
// TestRemediesNameWhoActs fails for a message that names a chart value or a command in other words.
type topic struct {
	name  string
	words *regexp.Regexp
}

func newTopic(name string, words ...string) topic {
	return topic{name, regexp.MustCompile(strings.Join(words, "|"))}
}

// actor is who has the rights for some topics.
type actor struct {
	name   string
	topics []topic
}

var actors = []actor{
	{"the cluster's administrator", []topic{
		newTopic("Helm", `Helm value`, `helm upgrade`, `chart('s)? value`, `(Shoal's|in the) chart`, `\bbyName\.[a-z]`,
			`\bpeer\.(dir|keepFree|containerd)`, `\bregistry\.bucket\b`, `\bmirror\.upstreams`, `allowImageVolumes`),
		newTopic("shoal doctor", `shoal doctor`),
		newTopic("nodes", `disk of (the|this) node`, `node's disk`, `(space|folder|plugin) on the node`, `cordon`,
			`label node`, `add a node`, `imageMaximumGCAge`),
		newTopic("Shoal's own Pods", `(node's|the) peer\b`, `shoal-peer`, `region's (mirror|tracker)`,
			`Shoal's controller`, `controller's log`, `the controller runs`, `kubectl describe pods -A`,
			`kubectl (exec|describe pvc|delete pvc)`, `shoal registry`, `release of Shoal`),
		newTopic("the cluster's objects", `label (namespace|mrep)`, `has no namespace`, `modelreplicas`, `that quota`,
			`LimitRange`, `a PersistentVolume `, `shoal cluster`),
	}},
	{"a user with the ClusterRole " + EditorRole, []topic{
		newTopic("ModelDistributions", `shoal (refresh|sign|distribute|apply|cache save)`, `kubectl patch mdist`,
			`spec\.(model|targets|paused|maxBytes|replaceTag|deletionPolicy)`, `preloadConfig`, `modelVersion`,
			`(apply a|give the|in the) ModelDistribution`, `ModelDistribution with other content`, `volume: CSI`,
			`until you delete them`, `labels of the models`, `sign the model`, `save a new version`),
	}},
	{"whoever runs the registry", []topic{
		newTopic("its images and logs", `registry's (storage|log)`, `that the registry has the image`,
			`the registry fails`, `shoal copy`),
	}},
}

// WhoActs returns a note for the end of a message. It says who can carry out the remedies that need more rights than
// a namespace's admin has. It is "" if there are none, or if the message has such a note. For example:
//
//	(Who must act: the cluster's administrator, for Helm and nodes.)
func WhoActs(message string) string {
	if strings.Contains(message, notePrefix) {
		return ""
	}
	var parts []string
	for _, a := range actors {
		var names []string
		for _, t := range a.topics {
			if t.words.MatchString(message) {
				names = append(names, t.name)
			}
		}
		if len(names) > 0 {
			parts = append(parts, a.name+", for "+list(names))
		}
	}
	if len(parts) == 0 {
		return ""
	}
	return notePrefix + strings.Join(parts, "; ") + ".)"
}

// WithWhoActs returns a message with the note of WhoActs.
func WithWhoActs(message string) string { return message + WhoActs(message) }

// list joins one or more words as in "a, b and c".
func list(words []string) string {
	last := len(words) - 1
	if last == 0 {
		return words[0]
	}
	return strings.Join(words[:last], ", ") + " and " + words[last]
}
