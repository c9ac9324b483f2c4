package doctor

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/shoal-project/shoal/cmd/shoal/internal/nodeprobe"
	"github.com/shoal-project/shoal/internal/text/words"
	"github.com/shoal-project/shoal/internal/traffic/nodespeed"
	"github.com/shoal-project/shoal/tracker/wire"
)

// judgeProbes judges the nodes of a cluster without Shoal.
func judgeProbes(r *Report, cfg *Config, f *facts) {
	if !f.hasPeers(cfg) {
		return
	}
	var results []probe
	failures, noPods, noModels := groups{}, groups{}, groups{}
	for _, p := range f.probes.value {
		switch {
		case p.failure == "":
			results = append(results, p)
		case strings.Contains(p.failure, `volume "`+podsVolume+`"`):
			noPods.add(p.failure, p.node.Name)
		case strings.Contains(p.failure, `volume "`+modelsVolume+`"`):
			noModels.add(p.failure, p.node.Name)
		default:
			failures.add("a Pod with Shoal's image does not work: "+p.failure, p.node.Name)
		}
	}
	r.addEach(CheckVolumes, Error, noPods, "set the Helm value peer.kubeletDir to the kubelet's --root-dir")
	r.addEach(CheckDisks, Error, noModels, "correct the Helm value peer.dir")
	r.addEach(checkComponents, Error, failures,
		"if the node cannot pull the image, correct the Helm values under image, or import it on the node")
	err := f.probes.err
	if err == nil && len(f.probes.value) > 0 {
		err = errors.New("no probe has run")
	} else if err == nil {
		err = errors.New("add --probe, which starts a Pod on the nodes")
	}
	if len(results) == 0 && r.skips(err, CheckContainerd, checkPorts, CheckDisks, checkRegistries) {
		return
	}
	judgeProbedFiles(r, cfg, results)
	judgeProbedPorts(r, cfg, results)
	judgeProbedRegistries(r, cfg, results)
}

func judgeProbedFiles(r *Report, cfg *Config, probes []probe) {
	problems := map[string]groups{CheckContainerd: {}, CheckDisks: {}, CheckVolumes: {}}
	room, speeds := map[string]int64{}, map[string]nodespeed.Speeds{}
	for _, p := range probes {
		for check, found := range problems {
			if says := p.result.Files[check]; says != "" {
				found.add(says, p.node.Name)
			}
		}
		// Without containerd, the problem has a message.
		other, _ := wire.Problem{Reason: "ContainerdConfig"}.On(p.node.Status.NodeInfo.ContainerRuntimeVersion)
		if other.Message != "" && cfg.Values.configuresContainerd() {
			problems[CheckContainerd].add(other.Message, p.node.Name)
		}
		if p.result.Files[CheckDisks] == "" {
			room[p.node.Name], speeds[p.node.Name] = p.result.Room, p.result.Speeds
		}
	}
	r.addEach(CheckContainerd, Warning, problems[CheckContainerd], "")
	r.addEach(CheckDisks, Error, problems[CheckDisks], "")
	r.addEach(CheckVolumes, Error, problems[CheckVolumes], "")
	if cfg.Values.configuresContainerd() {
		r.fine(CheckContainerd, "it will pull through Shoal on "+words.Count(len(probes), "probed node", "probed nodes"))
	} else {
		r.fine(CheckContainerd, "Shoal will not configure it")
	}
	judgeRoom(r, cfg, room)
	judgePace(r, speeds, cfg.ModelSize)
}

func judgeProbedPorts(r *Report, cfg *Config, probes []probe) {
	busy, closed := groups{}, groups{}
	for _, p := range probes {
		if len(p.result.Busy) > 0 {
			busy.add("another program has "+strings.Join(p.result.Busy, ", "), p.node.Name)
		}
		for _, other := range probes {
			ports := slices.DeleteFunc(slices.Clone(p.result.Unreached[nodeIP(&other.node)]), func(port string) bool {
				return slices.Contains(other.result.Busy, port) // no probe listens there
			})
			if len(ports) > 0 {
				closed.add(fmt.Sprintf("cannot reach %s of %s", strings.Join(ports, ", "), other.node.Name), p.node.Name)
			}
		}
	}
	shared, _ := cfg.Values.ports()
	ports := strings.Join(shared, ", ")
	r.addEach(checkPorts, Error, busy, "end that program; the Helm values under peer.gossip change the ports of the gossip")
	r.addEach(checkPorts, Warning, closed, "allow "+ports+" between all nodes, in their firewalls and security groups")
	if len(probes) == 1 {
		r.fine(checkPorts, ports+" are free on "+probes[0].node.Name)
	} else {
		r.fine(checkPorts, fmt.Sprintf("%s are open between %d probed nodes", ports, len(probes)))
	}
}

func judgeProbedRegistries(r *Report, cfg *Config, probes []probe) {
	if len(cfg.Registries) == 0 {
		r.fine(checkRegistries, "none is given with --registry; the built-in one needs no check")
		return
	}
	for _, registry := range cfg.Registries {
		var nodes []string
		var why, reason string
		for _, p := range probes {
			if err := p.result.Registries[registry]; err != "" {
				nodes, why, reason = append(nodes, p.node.Name), err, p.result.Reasons[registry]
			}
		}
		do := "correct the address, let the nodes reach it, or set the Helm value proxy.https"
		switch reason {
		case nodeprobe.ReasonUnknownAuthority:
			do = "put its authority into the Helm value certificates.extraCAs"
		case nodeprobe.ReasonDates:
			do = "set the clocks of these nodes, or renew the registry's certificate"
		}
		if len(nodes) > 0 {
			r.add(checkRegistries, Error, fmt.Sprintf("%s: cannot use %s: %s", words.Names(nodes), registry, why), do)
		}
	}
	r.fine(checkRegistries, "the nodes reach "+words.Names(cfg.Registries)+"; no login was tried")
}
