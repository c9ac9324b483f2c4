// Package doctor implements shoal doctor, which checks a cluster before and after the installation of Shoal, and names
// the fixes.
//
// Run first gathers facts, and then judges them with pure functions. After the installation, the facts about nodes are the
// peers' own reports. Before it, they come from short-lived Pods, if the user allows that. Nothing else is changed. What
// cannot be read is reported as skipped, never as fine.
//
// Each remedy that is a command or a value of the chart needs a test that follows it. See TestRemediesAreTested.
package doctor

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"k8s.io/client-go/kubernetes"

	"github.com/shoal-project/shoal/cmd/shoal/internal/distribution"
	"github.com/shoal-project/shoal/internal/kube/nodeview"
	"github.com/shoal-project/shoal/internal/text/words"
)

// Config says what to check.
type Config struct {
	Kube          kubernetes.Interface
	Distributions *distribution.Client
	Nodes         *nodeview.Client
	// Namespace is that of Shoal, and Version the release of this program.
	Namespace, Version string
	// ModelSize is the size in bytes of a model that should fit on the nodes, or 0.
	ModelSize int64

	// These apply before the installation. ProbeNodes is on how many nodes Pods may be started.
	Values     Values
	ProbeNodes int
	Registries []string
	// Progress gets a line before a step that takes time.
	Progress io.Writer
}

// The names of the checks.
const (
	checkCluster      = "cluster"
	checkComponents   = "components"
	checkVersions     = "versions"
	checkCertificates = "certificates"
	CheckContainerd   = "containerd"
	checkPorts        = "ports"
	CheckDisks        = "disks"
	checkCPU          = "cpu"
	checkSizes        = "sizes"
	checkRegistries   = "registries"
	CheckVolumes      = "volumes"
	checkSteering     = "steering"
	checkNamespaces   = "namespaces"
	checkModels       = "models"
	checkRights       = "rights"
)

// Level says how bad a Finding is.
type Level string

// The values of Level.
const (
	OK      Level = "ok"
	Skipped Level = "skipped"
	Warning Level = "warning" // Pods get their models, but something is slow, or will fail
	Error   Level = "error"   // some Pods do not get their models
)

// Finding is a result of a check.
type Finding struct {
	Check string `json:"check"`
	Level Level  `json:"level"`
	Says  string `json:"says"`
	// Do is the fix, unless Says names it. With the level OK, it is optional.
	Do string `json:"do,omitempty"`
}

// Report has the findings of all checks.
type Report struct {
	Installed bool      `json:"installed"`
	Findings  []Finding `json:"findings"`
}

// Run checks a cluster. It returns an error only if the cluster does not answer.
func Run(ctx context.Context, cfg Config) (Report, error) {
	f, err := gather(ctx, &cfg)
	if err != nil {
		return Report{}, err
	}
	if !f.isInstalled() && cfg.ProbeNodes > 0 && f.nodes.err == nil {
		f.probes.value, f.probes.err = runProbes(ctx, &cfg, f.nodes.value)
	}
	return judge(&cfg, f), ctx.Err()
}

// judge returns what the facts mean.
func judge(cfg *Config, f *facts) Report {
	r := Report{Installed: f.isInstalled()}
	checks := []func(*Report, *Config, *facts){judgeCluster, judgeAdmission, judgeOwnAuthority, judgeProbes}
	if r.Installed {
		checks = []func(*Report, *Config, *facts){
			judgeCluster, judgeComponents, judgeVersions, judgeAuthorities, judgeReports, judgeDisks, judgeByName,
			judgeCPU, judgeSizes, judgeNamespaces, judgeModels, judgeMisses, judgeRights,
		}
	}
	for _, check := range append(checks, judgeVolumes, judgeSteering) {
		check(&r, cfg, f)
	}
	order := []string{
		checkCluster, checkComponents, checkVersions, checkCertificates, CheckContainerd, checkPorts, CheckDisks,
		checkCPU, checkSizes, checkRegistries, CheckVolumes, checkSteering, checkNamespaces, checkModels, checkRights,
	}
	slices.SortStableFunc(r.Findings, func(a, b Finding) int {
		return cmp.Compare(slices.Index(order, a.Check), slices.Index(order, b.Check))
	})
	return r
}

func (r *Report) add(check string, level Level, says, do string) {
	r.Findings = append(r.Findings, Finding{check, level, words.OneLine(says), words.OneLine(do)})
}

// fine adds a finding of the level OK, unless the check has found something else.
func (r *Report) fine(check, says string) {
	if !slices.ContainsFunc(r.Findings, func(f Finding) bool { return f.Check == check && f.Level != OK }) {
		r.add(check, OK, says, "")
	}
}

// skips reports whether a fact could not be read, and then adds that to the checks that need it.
func (r *Report) skips(err error, checks ...string) bool {
	for _, check := range checks {
		if err != nil {
			r.add(check, Skipped, err.Error(), "")
		}
	}
	return err != nil
}

// groups collects names by a key.
type groups map[string][]string

func (g groups) add(key, name string) { g[key] = append(g[key], name) }

// String returns a text such as "v1 (a, b); v2 (c)".
func (g groups) String() string {
	var parts []string
	for _, key := range slices.Sorted(maps.Keys(g)) {
		parts = append(parts, key+" ("+words.Names(g[key])+")")
	}
	return strings.Join(parts, "; ")
}

// addEach adds one finding for each key of g, with the names that it is about.
func (r *Report) addEach(check string, level Level, g groups, do string) {
	for _, says := range slices.Sorted(maps.Keys(g)) {
		r.add(check, level, words.Names(g[says])+": "+says, do)
	}
}

// Count returns how many findings have one of the levels.
func (r Report) Count(levels ...Level) (n int) {
	for _, f := range r.Findings {
		if slices.Contains(levels, f.Level) {
			n++
		}
	}
	return n
}

// Print prints a table, or one JSON object.
func (r Report) Print(out io.Writer, asJSON bool) error {
	if asJSON {
		return json.NewEncoder(out).Encode(r)
	}
	var text strings.Builder
	for _, f := range r.Findings {
		fmt.Fprintf(&text, "%-8s %-13s %s\n", f.Level, f.Check, f.Says)
		if f.Do != "" && f.Level == OK {
			fmt.Fprintf(&text, "%22s Optional: %s\n", "", f.Do)
		} else if f.Do != "" {
			fmt.Fprintf(&text, "%22s To do: %s\n", "", f.Do)
		}
	}
	if skipped := r.Count(Skipped); r.Count(Warning, Error) == 0 && skipped > 0 {
		fmt.Fprintf(&text, "\nNo problem was found, but %s skipped.\n", words.Count(skipped, "check was", "checks were"))
	} else if r.Count(Warning, Error) == 0 {
		text.WriteString("\nNo problem was found.\n")
	}
	_, err := io.WriteString(out, text.String())
	return err
}
