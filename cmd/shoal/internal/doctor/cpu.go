package doctor

import (
	"cmp"
	"fmt"
	"math"

	corev1 "k8s.io/api/core/v1"

	"github.com/shoal-project/shoal/internal/text/words"
)

// transferCost is what a component needs to move bytes.
type transferCost struct {
	component string
	value     string  // of Helm, for its request
	cpus      float64 // for 1 GiB/s, from make bench-fast on an AMD EPYC with SHA instructions
}

var transferCosts = []transferCost{
	{"peer", "peer.cpu", 2.92}, // among 8 nodes, so it also sends
	{"mirror", "mirror.resources.requests.cpu", 1.83},
}

// judgeCPU names the peers and mirrors whose CPU requests carry less than their nodes' links. A request is all that they
// get while Pods keep the node busy. The default requests are that low on purpose, so this is advice.
func judgeCPU(r *Report, _ *Config, f *facts) {
	if f.nodes.err != nil { // the check of the cluster says so
		return
	}
	links := f.ownLinks()
	for _, cost := range transferCosts {
		slow, milliCPUs := groups{}, int64(0)
		for _, pod := range f.pods.value {
			link, isKnown := links[pod.Spec.NodeName]
			if !isKnown || pod.Labels[componentLabel] != cost.component {
				continue
			}
			if says := cost.describeShortage(requestedCPUs(pod.Spec), link); says != "" {
				slow.add(says, pod.Spec.NodeName)
				milliCPUs = max(milliCPUs, cost.milliCPUs(link))
			}
		}
		do := fmt.Sprintf("set the Helm value %s=%dm; the chart's file platforms/fast-nodes.yaml has all requests for 25 Gbit/s",
			cost.value, milliCPUs)
		if small := f.tooSmallFor(cost.component, milliCPUs); len(small) > 0 {
			do = "preload models, or use nodes with more CPUs: such a request would crowd out the Pods of " + words.Names(small)
		}
		r.addEach(checkCPU, OK, slow, do)
	}
}

// tooSmallFor returns the nodes of a component on which a request would take more than a quarter of the CPUs. Shoal's
// Pods have the highest priorities, so they would displace others, or stay Pending.
func (f *facts) tooSmallFor(component string, milliCPUs int64) (small []string) {
	runsOn := map[string]bool{}
	for _, pod := range f.pods.value {
		if pod.Labels[componentLabel] == component {
			runsOn[pod.Spec.NodeName] = true
		}
	}
	for _, n := range f.nodes.value {
		if runsOn[n.Name] && n.Status.Allocatable.Cpu().MilliValue() < 4*milliCPUs {
			small = append(small, n.Name)
		}
	}
	return small
}

// ownLinks returns the bytes per second of each reporting node's link in this cluster, or 0 if it has no known speed.
func (f *facts) ownLinks() map[string]int64 {
	links := map[string]int64{}
	for _, c := range f.fleet.value.Clusters {
		for _, n := range c.Nodes {
			if c.Own && !n.Silent && n.Disk.WriteCache > 0 { // otherwise it has reported no speeds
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

// milliCPUs returns the request that fills a link, rounded up to a tenth of a CPU.
func (c transferCost) milliCPUs(link int64) int64 {
	return int64(math.Ceil(c.cpus*float64(cmp.Or(link, usualLink))/(1<<30)*10)) * 100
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
	return fmt.Sprintf("while Pods use all CPUs, the %s's CPU request of %.0fm sets the pace: about %.0f MB/s. %s %dm",
		c.component, requested*1000, rate*requested/needed/1e6, what, c.milliCPUs(link))
}
