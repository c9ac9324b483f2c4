package doctor

import (
	"cmp"
	"fmt"
	"math"

	corev1 "k8s.io/api/core/v1"
)

// transferCost is what a component needs to move bytes.
type transferCost struct {
	component string
	value     string  // of Helm, for its request
	cpus      float64 // for 1 GiB/s, from make bench-fast on an AMD EPYC with SHA instructions
}

var transferCosts = []transferCost{
	{"peer", "peer.cpu", 2.33},
	{"mirror", "mirror.resources.requests.cpu", 1.83},
}

// judgeCPU names the peers and mirrors whose CPU requests carry less than their nodes' links. A request is all that they
// get while Pods keep the node busy. The default requests are that low on purpose, so this is advice.
func judgeCPU(r *Report, _ *Config, f *facts) {
	links := f.ownLinks()
	for _, cost := range transferCosts {
		slow := groups{}
		for _, pod := range f.pods.value {
			link, isKnown := links[pod.Spec.NodeName]
			if !isKnown || pod.Labels[componentLabel] != cost.component {
				continue
			}
			if says := cost.describeShortage(requestedCPUs(pod.Spec), link); says != "" {
				slow.add(says, pod.Spec.NodeName)
			}
		}
		r.addEach(checkCPU, OK, slow, "raise the Helm value "+cost.value+
			". The chart's file platforms/fast-nodes.yaml has the requests for 25 Gbit/s")
	}
}

// ownLinks returns the bytes per second of each reporting node's link in this cluster, or 0 if it has no known speed.
func (f *facts) ownLinks() map[string]int64 {
	links := map[string]int64{}
	for _, c := range f.fleet.value.Clusters {
		for _, n := range c.Nodes {
			if c.Own && !n.Silent && n.Disk.WriteCache > 0 { // earlier releases report no speeds
				links[n.Name] = n.Disk.LinkRate
			}
		}
	}
	return links
}

func requestedCPUs(pod corev1.PodSpec) (cpus float64) {
	for _, c := range pod.Containers {
		cpus += c.Resources.Requests.Cpu().AsApproximateFloat64()
	}
	return cpus
}

// describeShortage returns "" if the requested CPUs can fill the link.
func (c transferCost) describeShortage(requested float64, link int64) string {
	rate := float64(cmp.Or(link, usualLink))
	needed := c.cpus * rate / (1 << 30)
	if requested >= needed {
		return ""
	}
	what := fmt.Sprintf("The link carries %.0f MB/s, which needs", rate/1e6)
	if link == 0 {
		what = "The link reports no speed; 10 Gbit/s would need"
	}
	return fmt.Sprintf("while Pods use all CPUs, the %s's CPU request of %.0fm sets the pace: about %.0f MB/s. %s %.0fm",
		c.component, requested*1000, rate*requested/needed/1e6, what, math.Ceil(needed*10)*100)
}
