package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/docker/go-units"

	"github.com/shoal-project/shoal/bench/internal/results"
	"github.com/shoal-project/shoal/internal/testkit/testbed"
	"github.com/shoal-project/shoal/internal/testkit/testbed/program"
	"github.com/shoal-project/shoal/internal/testkit/testbed/sample"
)

// suite is what all runs share.
type suite struct {
	flags     flags
	dir       string // for all data, removed at the end
	shoal     string // the program that is measured
	self      string // this program
	size      int64  // of each model, in bytes
	models    []string
	sums      map[string]map[string]string // sha256 by model and file
	twoModels bool                         // the current scenario uses both models
}

// measureAll runs the chosen scenarios. It is called inside the private namespaces.
func measureAll(ctx context.Context, f flags, dir string) error {
	if err := testbed.PrepareMounts(f.dir == ""); err != nil {
		return err
	}
	s, err := newSuite(f, dir)
	if err != nil {
		return err
	}
	chosen, err := chooseScenarios(f.scenario)
	if err != nil {
		return err
	}
	if err := s.makeModels(ctx, chosen); err != nil {
		return err
	}
	var all []result
	for _, scenario := range chosen {
		r, err := s.medianOfRuns(ctx, scenario)
		if err != nil {
			return fmt.Errorf("%s: %w", scenario.name, err)
		}
		all = append(all, r)
	}
	var baselines []baseline
	if f.baselines {
		if baselines, err = s.measureBaselines(ctx); err != nil {
			return err
		}
		for _, b := range baselines {
			fmt.Printf("%s, %d nodes: %.2f s, %.2f times the bound\n", b.Name, b.Nodes, b.LastS, b.Ratio)
		}
	}
	if err := writeTable(os.Stdout, all); err != nil {
		return err
	}
	if err := saveResults(f.out, all, baselines); err != nil {
		return err
	}
	return json.NewEncoder(os.Stdout).Encode(all[len(all)-1])
}

func newSuite(f flags, dir string) (s *suite, err error) {
	s = &suite{flags: f, dir: dir, sums: map[string]map[string]string{}}
	if s.size, err = units.RAMInBytes(f.size); err != nil {
		return nil, err
	}
	if s.shoal, err = program.Find(f.shoal); err != nil {
		return nil, err
	}
	s.self, err = os.Executable()
	return s, err
}

func chooseScenarios(names string) ([]scenario, error) {
	if names == "all" {
		return scenarios, nil
	}
	var out []scenario
	for name := range strings.SplitSeq(names, ",") {
		i := slices.IndexFunc(scenarios, func(s scenario) bool { return s.name == name })
		if i < 0 {
			return nil, fmt.Errorf("there is no scenario %q. Choose from:\n%s", name, describeScenarios())
		}
		out = append(out, scenarios[i])
	}
	return out, nil
}

// warmUpModel is a small model that all nodes get before the measurement.
const warmUpModel = "warm-up"

// makeModels writes the models that the scenarios need.
func (s *suite) makeModels(ctx context.Context, chosen []scenario) (err error) {
	s.models = []string{warmUpModel, "one"}
	if slices.ContainsFunc(chosen, func(c scenario) bool { return c.twoModels }) {
		s.models = append(s.models, "two")
	}
	for i, m := range s.models {
		size, files := s.size, s.flags.files
		if m == warmUpModel {
			size, files = 1<<20, 1
		}
		write := sample.Make
		if s.flags.sparse {
			write = sample.MakeSparse
		}
		if s.sums[m], err = write(ctx, filepath.Join(s.dir, "models", m), size, files, byte(i)); err != nil {
			return err
		}
	}
	return nil
}

// modelNames are the models of the current scenario.
func (s *suite) modelNames() []string {
	if s.twoModels {
		return []string{"one", "two"}
	}
	return []string{"one"}
}

// modelBytes is the size of all models of the current scenario.
func (s *suite) modelBytes() int64 { return s.size * int64(len(s.modelNames())) }

// medianOfRuns runs a scenario --runs times, and returns the run with the median ratio.
func (s *suite) medianOfRuns(ctx context.Context, c scenario) (result, error) {
	suites := []*suite{s}
	if s.flags.before != "" {
		earlier := *s
		var err error
		if earlier.shoal, err = filepath.Abs(s.flags.before); err != nil {
			return result{}, err
		}
		suites = append(suites, &earlier)
	}
	runs := make([][]result, len(suites))
	for run := range s.flags.runs {
		for _, i := range results.Order(run, len(suites)) {
			of := suites[i]
			r, err := of.runOnce(ctx, c)
			if err != nil {
				return r, err
			}
			runs[i] = append(runs[i], r)
			fmt.Fprintf(os.Stderr, "%-14s ratio %.3f, mirror %.3f, last %.2f s, node %.2f CPU s/GiB, %s\n",
				c.name, r.Ratio, r.MirrorCopies, r.LastS, r.CPUNode, of.shoal)
		}
	}
	r := median(runs[0])
	if r.Runs = s.flags.runs; len(runs) > 1 {
		before := median(runs[1])
		r.BeforeRatio, r.BeforeCopies, r.BeforeCPU = before.Ratio, before.MirrorCopies, before.CPUNode
	}
	return r, nil
}

// runTimeout limits one run.
const runTimeout = 10 * time.Minute

// runOnce starts a new region, measures the bound, runs the scenario, and verifies all files.
func (s *suite) runOnce(ctx context.Context, c scenario) (res result, err error) {
	ctx, cancel := context.WithTimeout(ctx, runTimeout)
	defer cancel()
	s.twoModels = c.twoModels
	r, err := s.prepareRegion(ctx, c)
	if r != nil {
		defer func() { err = errors.Join(err, r.stop(context.WithoutCancel(ctx))) }()
	}
	if err != nil {
		return res, err
	}
	if res.BoundS, err = r.measureBound(ctx, r.Nodes[0]); err != nil {
		return res, err
	}
	for _, n := range r.Nodes {
		if err := n.Start(ctx); err != nil {
			return res, err
		}
	}
	if err := r.warmUp(ctx); err != nil {
		return res, err
	}
	if err := r.startCounting(ctx); err != nil {
		return res, err
	}
	nodes, err := r.playAndObserve(ctx, c, &res)
	if err != nil {
		return res, err
	}
	if err := r.measure(ctx, &res, nodes); err != nil {
		return res, err
	}
	res.Scenario, res.Rate, res.Nodes, res.Transport = c.name, s.flags.rate, s.flags.nodes, "mTLS"
	res.Commit, res.Machine = revision, results.Machine()
	if s.flags.plaintext {
		res.Transport = "none"
	}
	if err := r.verifyFiles(ctx, s.modelNames(), nodes); err != nil {
		return res, err
	}
	res.Verified = true
	return res, nil
}

// prepareRegion starts registry, mirror and tracker, pushes the models, and creates the hosts of the nodes. It returns the region even
// after an error, so that the caller can stop it.
func (s *suite) prepareRegion(ctx context.Context, c scenario) (*region, error) {
	registryRate := s.flags.rate
	if c.registryShare > 0 {
		var err error
		if registryRate, err = scaleRate(s.flags.rate, c.registryShare); err != nil {
			return nil, err
		}
	}
	bed, err := testbed.New(ctx, s.flags.logs)
	if err != nil {
		return nil, err
	}
	r, err := s.newRegion(ctx, bed, registryRate, s.flags.rate)
	if err != nil {
		return r, err
	}
	if err := r.pushModels(ctx); err != nil {
		return r, err
	}
	if c.twoZones {
		half, err := scaleRate(s.flags.rate, 0.5)
		if err != nil {
			return r, err
		}
		if err := bed.Join(ctx, "a", "b", half); err != nil {
			return r, err
		}
	}
	for i := range s.flags.nodes {
		zone := "a"
		if c.twoZones && i >= s.flags.nodes/2 {
			zone = "b"
		}
		if _, err := r.addHost(ctx, zone, s.flags.rate); err != nil {
			return r, err
		}
	}
	return r, nil
}

// playAndObserve runs the scenario while traces and profiles are written, and measures how busy the CPUs are.
func (r *region) playAndObserve(ctx context.Context, c scenario, res *result) ([]*node, error) {
	stopTrace, err := r.startTrace(ctx)
	if err != nil {
		return nil, err
	}
	waitForProfiles := r.startProfiles(ctx)
	used, all, err1 := cpuTimes()
	nodes, err := c.play(ctx, r, r.suite.flags.rate, r.suite.flags.nodes)
	usedThen, allThen, err2 := cpuTimes()
	if err := errors.Join(err, err1, err2, stopTrace(), waitForProfiles()); err != nil {
		return nil, err
	}
	res.CPUBusy = (usedThen - used) / (allThen - all)
	return nodes, nil
}

var ratePattern = regexp.MustCompile(`^([0-9.]+)(k|m|g)bit$`)

// bytesPerSecond parses a rate in the format of tc: 200mbit is 25,000,000.
func bytesPerSecond(rate string) (float64, error) {
	m := ratePattern.FindStringSubmatch(rate)
	if m == nil {
		return 0, fmt.Errorf("rate %q: use kbit, mbit or gbit, such as 200mbit", rate)
	}
	n, err := strconv.ParseFloat(m[1], 64)
	return n * map[string]float64{"k": 1e3, "m": 1e6, "g": 1e9}[m[2]] / 8, err
}
