package doctor

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/controller/diagnosis"
	"github.com/shoal-project/shoal/internal/kube/nodeview"
	"github.com/shoal-project/shoal/internal/text/stuck"
	"github.com/shoal-project/shoal/internal/text/words"
	"github.com/shoal-project/shoal/internal/traffic/nodespeed"
	"github.com/shoal-project/shoal/tracker/wire"
)

// inCluster adds the name of a member to a text about it.
func inCluster(c *nodeview.Cluster, text string) string {
	if c.Own {
		return text
	}
	return text + " in " + c.Name
}

// reporting returns the clusters whose nodes are known. The error is why there are none.
func (f *facts) reporting() (all []*nodeview.Cluster, err error) {
	for i := range f.fleet.value.Clusters {
		if c := &f.fleet.value.Clusters[i]; c.Error == "" && len(c.Nodes) > 0 {
			all = append(all, c)
		}
	}
	if len(all) == 0 {
		err = cmp.Or(f.fleet.err, errors.New("no node reports"))
	}
	return all, err
}

// checkOf returns where a problem that a node reports belongs.
func checkOf(p nodeview.Problem) (check string, level Level) {
	switch reason := p.Reason; {
	case strings.HasPrefix(reason, "Containerd"):
		return CheckContainerd, Warning
	case reason == wire.ProblemPeersUnreachable || reason == wire.ProblemListenAddress:
		return checkPorts, Warning
	case reason == wire.ProblemCertificate || reason == wire.ProblemWrongClock:
		return checkCertificates, Warning
	case reason == wire.ProblemMirrorFull:
		return CheckDisks, Warning
	case reason == wire.ProblemMirrorRefuses:
		return CheckDisks, Error
	case reason == "DriverMissing" || reason == "ModelLabels":
		return CheckVolumes, Error
	case reason == stuck.FilesDamaged:
		return CheckDisks, Warning
	case reason == stuck.NoRoom || reason == stuck.DiskFails:
		return CheckDisks, Error
	case reason == stuck.NotShown || reason == stuck.RunsUnsigned: // such Pods run
		return checkModels, Warning
	case p.StopsPods || reason == stuck.NotSigned:
		return checkModels, Error
	}
	return checkComponents, Warning
}

// judgeReports passes on what the nodes and mirrors report.
func judgeReports(r *Report, _ *Config, f *facts) {
	if err := f.fleet.err; err != nil && !errors.Is(err, nodeview.DeniedError{}) {
		r.add(checkComponents, Warning, err.Error(), "")
	}
	for i := range f.fleet.value.Clusters {
		c := &f.fleet.value.Clusters[i]
		switch {
		case c.Indirect:
			r.add(checkComponents, Skipped, "cluster "+c.Name+": "+c.Error, "")
		case c.Error != "":
			r.add(checkComponents, Warning, "cluster "+c.Name+": "+c.Error, "")
		case !c.Settled:
			r.add(checkComponents, Skipped, "cluster "+c.Name+": "+nodeview.Settling, "")
		case c.Own:
			judgeUnheard(r, c, f)
		}
		for _, p := range c.Problems() {
			check, level := checkOf(p)
			r.add(check, level, inCluster(c, words.Names(p.Nodes))+": "+p.Message, "")
		}
	}
	if _, err := f.reporting(); r.skips(err, CheckContainerd, checkPorts) {
		return
	}
	if f.flag(peerName, "containerd-config") == "" {
		r.fine(CheckContainerd, "no peer of this cluster configures it")
	} else {
		r.fine(CheckContainerd, "no node reports a problem with its configuration")
	}
	if f.flag(peerName, "gossip") == "" && f.controllerFlag("tracker") != "" {
		r.add(checkPorts, Skipped, "peers try each other's ports only with the Helm value peer.gossip.enabled=true", "")
	}
	r.fine(checkPorts, "no node reports a port that it cannot reach")
}

// reportDelay is how long a peer that has become ready may take for its first report.
const reportDelay = 15 * time.Second

// judgeUnheard finds peers that run, and that the tracker does not know.
func judgeUnheard(r *Report, c *nodeview.Cluster, f *facts) {
	heard := map[string]bool{}
	for _, n := range c.Nodes {
		heard[n.Name] = !n.Silent
	}
	var unheard []string
	for i := range f.pods.value {
		p := &f.pods.value[i]
		since := readySince(p)
		isDue := since != nil && f.now.Sub(since.Time) > reportDelay
		if p.Labels[componentLabel] == "peer" && isDue && !heard[p.Spec.NodeName] {
			unheard = append(unheard, p.Spec.NodeName)
		}
	}
	if len(unheard) > 0 {
		r.add(checkPorts, Error, words.Names(unheard)+": the peer runs, but does not reach the tracker",
			fmt.Sprintf("let the nodes reach ports 7070, 7071 and %d of Shoal's Pods, and check their clocks; "+
				"the peer's log has the error", f.workload(controllerName).ports["https"]))
	}
}

const moreRoom = "free space, or set the Helm value peer.dir to a folder on a larger disk; peer.keepFree is the reserve"

// judgeRoom judges the disks of nodes by their room, and the size of the user's model.
func judgeRoom(r *Report, cfg *Config, room map[string]int64) {
	var full, small []string
	least := int64(math.MaxInt64)
	for name, bytes := range room {
		if least = min(least, bytes); bytes <= 0 {
			full = append(full, name)
		} else if bytes < cfg.ModelSize {
			small = append(small, name)
		}
	}
	slices.Sort(full)
	slices.Sort(small)
	if len(full) > 0 {
		r.add(CheckDisks, Warning, words.Names(full)+": no room for another model", moreRoom)
	}
	if len(small) > 0 {
		r.add(CheckDisks, Warning, fmt.Sprintf("%s: no room for a model of %s; %s has room for %s",
			words.Names(small), words.Bytes(cfg.ModelSize), small[0], words.Bytes(room[small[0]])), moreRoom)
	}
	if len(room) > 0 {
		r.fine(CheckDisks, "each node has room for at least "+words.Bytes(least))
	}
}

func judgeDisks(r *Report, cfg *Config, f *facts) {
	all, err := f.reporting()
	if r.skips(err, CheckDisks) {
		return
	}
	room, speeds, largest := map[string]int64{}, map[string]nodespeed.Speeds{}, int64(0)
	var smallPages []string
	for _, c := range all {
		for i := range c.Nodes {
			if n := &c.Nodes[i]; !n.Silent && n.Disk.Size > 0 {
				if n.Disk.SmallPages {
					smallPages = append(smallPages, inCluster(c, n.Name))
				}
				room[inCluster(c, n.Name)] = c.RoomLeft(n)
				speeds[inCluster(c, n.Name)] = nodespeed.Speeds{
					WriteRate: n.Disk.WriteRate, LinkRate: n.Disk.LinkRate, WriteCache: n.Disk.WriteCache,
				}
			}
		}
		for k, m := range c.Models {
			size := cmp.Or(f.sizeOf(m.Name), m.Bytes)
			judgeFit(r, c, k, size)
			largest = max(largest, size)
		}
	}
	if len(room) == 0 {
		r.add(CheckDisks, Skipped, "no node reports its disk", "")
	}
	judgeRoom(r, cfg, room)
	judgePace(r, speeds, cmp.Or(cfg.ModelSize, largest))
	judgePages(r, smallPages)
}

// sizeOf returns the size of the ModelDistribution with this name on the nodes, or 0.
func (f *facts) sizeOf(model string) int64 {
	for _, d := range f.distributions.value {
		if d.Namespace+"."+d.Name == model {
			return d.Status.Bytes
		}
	}
	return 0
}

// judgeFit finds nodes that need model k and have no room for it, or a cluster in which no node has.
func judgeFit(r *Report, c *nodeview.Cluster, k int, size int64) {
	var failing []string
	fitsSomewhere := false
	for _, n := range c.Nodes {
		fits := n.Disk.Size == 0 || size <= n.Disk.Room
		switch wire.Place(n.Places[k]) {
		case wire.PlaceFailed, wire.PlaceWanted:
			if !fits {
				failing = append(failing, n.Name)
			}
		case wire.PlaceNone:
		default:
			fits = true
		}
		fitsSomewhere = fitsSomewhere || fits
	}
	model := fmt.Sprintf("%s (%s)", c.Models[k].Name, words.Bytes(size))
	if len(failing) > 0 {
		r.add(CheckDisks, Error, inCluster(c, words.Names(failing))+": no room for "+model, moreRoom)
	} else if !fitsSomewhere && size > 0 {
		r.add(CheckDisks, Warning, inCluster(c, "no node")+" has room for "+model, moreRoom)
	}
}

// judgeModels judges the registries by what the hub and the mirrors say about them, and names the models that need help.
func judgeModels(r *Report, _ *Config, f *facts) {
	var tried int
	for i := range f.fleet.value.Clusters {
		c := &f.fleet.value.Clusters[i]
		tried += len(c.Models)
		for _, m := range c.Models {
			if m.MirrorError != "" {
				r.add(checkRegistries, Error, inCluster(c, "the mirror")+" cannot read "+m.Name+": "+m.MirrorError, "")
			}
		}
	}
	held := map[Level]groups{Error: {}, Warning: {}}
	for _, d := range f.distributions.value {
		tried += len(d.Status.Registries)
		judgeWrites(r, d)
		if described := diagnosis.Describe(d); described.NeedsHelp() {
			held[levelOfHeld(d)].add(strings.TrimSpace(described.Summary+" "+described.Advice), d.Namespace+"/"+d.Name)
		}
	}
	r.addEach(checkModels, Error, held[Error], "")
	r.addEach(checkModels, Warning, held[Warning], "")
	if r.skips(f.distributions.err, checkRegistries, checkModels) || r.skips(f.fleet.err, checkRegistries) {
		return
	}
	if tried == 0 {
		r.fine(checkRegistries, "no model names one yet; shoal plan tries those of a file")
	} else {
		r.fine(checkRegistries, "hub and mirrors report no problem with the registries of the models")
	}
	if n := len(f.distributions.value); n > 0 {
		r.fine(checkModels, words.Count(n, "ModelDistribution needs", "ModelDistributions need")+" no help")
	}
}

// judgeMisses names the models whose Pods miss the nodes that have them. On a hub, judgeModels does that for all clusters.
func judgeMisses(r *Report, _ *Config, f *facts) {
	if f.controllerFlag("hub") != "false" || r.skips(f.replicas.err, checkSteering) {
		return
	}
	misses := groups{}
	for _, replica := range f.replicas.value {
		c := meta.FindStatusCondition(replica.Status.Conditions, shoalv1alpha1.ConditionHealthy)
		if c != nil && c.Reason == "MissedNodes" {
			misses.add(c.Message, replica.Name)
		}
	}
	r.addEach(checkSteering, Warning, misses, "")
}

// levelOfHeld returns how bad it is that d needs help.
func levelOfHeld(d *v1alpha1.ModelDistribution) Level {
	if c := meta.FindStatusCondition(d.Status.Conditions, v1alpha1.ConditionHealthy); c != nil && c.Reason == conditions.ReasonPodsStuck {
		return Error
	}
	return Warning
}

// judgeWrites names the registries that do not get the image of d.
func judgeWrites(r *Report, d *v1alpha1.ModelDistribution) {
	var references []string
	for _, registry := range d.Status.Registries {
		references = append(references, registry.Reference)
		if registry.State == v1alpha1.RegistryFailed {
			r.add(checkRegistries, Error, "the hub cannot write "+registry.Reference+": "+registry.Message, "")
		}
	}
	// Until the first registry has the image, its error is that of the packing.
	if c := meta.FindStatusCondition(d.Status.Conditions, v1alpha1.ConditionPackaged); c != nil && c.Reason == conditions.ReasonFailed {
		source := meta.FindStatusCondition(d.Status.Conditions, v1alpha1.ConditionSourceResolved)
		if source == nil || !conditions.NeedsAction(source.Reason) {
			r.add(checkRegistries, Error, "the hub cannot pack into "+words.Names(references)+": "+c.Message, "")
		}
	}
}
