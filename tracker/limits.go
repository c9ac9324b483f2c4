package tracker

import "fmt"

// The remedies for the limits of Config.
const (
	raiseNodes  = "raise the chart's value tracker.maxNodes (--max-nodes of the tracker)"
	raiseModels = "raise the chart's value tracker.maxModels (--max-models of the tracker)"
	raiseSwarms = "raise the chart's value tracker.maxSwarms (--max-swarms of the tracker)"
	raiseMemory = "raise the chart's value tracker.swarmMemory (--swarm-memory of the tracker)"
)

// maxMirrors is how many mirrors may report besides Config.MaxNodes. A region has a few.
const maxMirrors = 1000

// maxCallers is how many nodes and mirrors the tracker remembers anything about.
func (c Config) maxCallers() int { return c.MaxNodes + maxMirrors }

func tooManyNodes(limit int) string {
	return fmt.Sprintf("%d nodes report to the region's tracker, its limit: %s", limit, raiseNodes)
}

// whyExcess says why the models in d.excess are refused.
func (d *desiredSet) whyExcess() string {
	return fmt.Sprintf("the region's tracker takes only %d models of a cluster: delete some, or %s",
		len(d.models), raiseModels)
}
