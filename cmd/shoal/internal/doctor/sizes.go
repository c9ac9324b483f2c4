package doctor

import (
	"fmt"
	"math"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// growth is an amount that grows with the fleet. The numbers follow "Sizes" in docs/operations.md.
type growth struct{ base, perNode, perModel float64 }

func (g growth) at(nodes, models int) int64 {
	return int64(math.Ceil(g.base + g.perNode*float64(nodes) + g.perModel*float64(models)))
}

// need is what a component needs while nothing is transferred.
type need struct{ milliCPUs, mib growth }

var needs = map[string]need{
	"tracker":    {growth{base: 15, perNode: 0.12}, growth{base: 85, perNode: 0.25}},
	"mirror":     {growth{base: 5, perModel: 0.02}, growth{base: 105, perModel: 0.01}},
	"controller": {growth{base: 5, perNode: 0.01}, growth{base: 110, perNode: 0.14, perModel: 0.05}},
}

// judgeSizes names the components whose requests are too small for the numbers of nodes and models.
func judgeSizes(r *Report, _ *Config, f *facts) {
	for _, pod := range f.pods.value {
		component := pod.Labels[componentLabel]
		nodes, models := len(f.nodes.value), len(f.replicas.value)
		if component == "tracker" {
			nodes = f.regionNodes()
		}
		values := needs[component].missing(component, pod.Spec, nodes, models)
		if len(values) > 0 {
			says := fmt.Sprintf("%s requests less than %d nodes and %d models can need, "+
				"so a busy node may slow it down or evict it", pod.Name, nodes, models)
			r.add(checkSizes, Warning, says, "set at least the Helm values "+strings.Join(values, " and "))
		}
	}
}

// regionNodes returns how many nodes the cluster's tracker serves. An overloaded tracker does not hear
// from all of them, so the peers of this cluster count in any case.
func (f *facts) regionNodes() (nodes int) {
	for _, pod := range f.pods.value {
		if pod.Labels[componentLabel] == "peer" {
			nodes++
		}
	}
	for _, c := range f.fleet.value.Clusters {
		if c.Own {
			nodes = max(nodes, c.RegionNodes-len(c.Mirrors))
		}
	}
	return nodes
}

// missing returns the Helm values for the requests that are too small. It leaves out those that the
// operator has removed.
func (n need) missing(component string, pod corev1.PodSpec, nodes, models int) (values []string) {
	var milliCPUs, mib int64
	for _, c := range pod.Containers {
		milliCPUs += c.Resources.Requests.Cpu().MilliValue()
		mib += c.Resources.Requests.Memory().Value() >> 20
	}
	if want := n.milliCPUs.at(nodes, models); milliCPUs > 0 && milliCPUs < want {
		values = append(values, fmt.Sprintf("%s.resources.requests.cpu=%dm", component, want))
	}
	if want := n.mib.at(nodes, models); mib > 0 && mib < want {
		values = append(values, fmt.Sprintf("%s.resources.requests.memory=%dMi", component, want))
	}
	return values
}
