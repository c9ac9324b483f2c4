package clusters

import (
	"cmp"
	"fmt"
	"strconv"

	"github.com/shoal-project/shoal/internal/kube"
)

// An object with the ID of another hub may come from the backup of a lost cluster, or from a hub
// that still runs. Only a person knows which, so the message has the advice for both.

// takeover is what a hub needs to word the command that gives it the objects of a lost hub. The
// zero value has the names of the manual, for a relay, which does not know the hub's installation.
type takeover struct {
	release kube.HelmRelease
	// relabelTo is the ID of a hub that serves only its own cluster. The value hub.id has no effect there.
	relabelTo string
}

func newTakeover(cfg Config) takeover {
	if cfg.OnlyOwn {
		return takeover{relabelTo: cfg.ID}
	}
	return takeover{release: kube.HelmRelease{
		Name: cfg.Release, Namespace: cmp.Or(cfg.ReleaseNamespace, cfg.Namespace), Subchart: cfg.Subchart,
	}}
}

// advice says what to do about an object of the hub owner. The command comes last, where
// conditions.Truncate keeps it.
func (t takeover) advice(owner string) string {
	return "delete it there, or give the ModelDistribution another name or namespace. " +
		"If that hub is gone, run " + t.command(owner)
}

func (t takeover) command(owner string) string {
	if t.relabelTo != "" {
		return fmt.Sprintf("kubectl label mrep --overwrite -l %[1]s=%[2]s %[1]s=%[3]s", HubLabel, owner, t.relabelTo)
	}
	set := "--set"
	if _, err := strconv.Atoi(owner); err == nil { // Helm would make it a number
		set = "--set-string"
	}
	return t.release.Upgrade(set, "hub.id="+owner)
}
