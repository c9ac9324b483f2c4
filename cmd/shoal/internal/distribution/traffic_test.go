package distribution

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/clusters"
	"github.com/shoal-project/shoal/controller/registries"
)

// trafficCase is a model of two layers of 1 GiB in the region a, with a registry for each letter.
type trafficCase struct {
	flags, registries string
	spec              func(*v1alpha1.ModelDistributionSpec)
	survey            func(*registries.Survey)
	clusters          []clusters.Cluster
	// want has the GiB that leave each region, and that another hub would save.
	want string
	// says is a part of the warnings and notes. With "", there must be none.
	says string
}

func (tc trafficCase) estimate() *estimate {
	var controller appsv1.Deployment
	controller.Spec.Template.Spec.Containers = []corev1.Container{{Name: "controller", Args: strings.Fields(tc.flags)}}
	hub := hubOf(&controller)
	hub.clusters = append(hub.clusters, tc.clusters...)
	md := secondVersion()
	md.Spec.ModelSource.OSS.Region = "a"
	for _, region := range tc.registries {
		options := v1alpha1.RegistryOptions{Type: v1alpha1.RegistryACR, InstanceName: "m", Region: v1alpha1.Region(region)}
		md.Spec.Targets.Registries = append(md.Spec.Targets.Registries, v1alpha1.RegistryTarget{Options: options})
	}
	if tc.spec != nil {
		tc.spec(&md.Spec)
	}
	registries.SetDefaultRegistry(md)
	m, layer := registries.BordersOf(&md.Spec, hub.region), registries.SurveyLayer{Files: 1, Bytes: gib, Size: gib}
	s := &registries.Survey{Order: m.PackOrder(), Layers: []registries.SurveyLayer{layer, layer}}
	for _, l := range m.Registries {
		s.Registries = append(s.Registries, registries.SurveyRegistry{Host: l.Host, Reference: l.Reference(), Region: l.Region})
	}
	if tc.survey != nil {
		tc.survey(s)
	}
	e := newEstimate(md, s, matchingNodes{})
	e.addTraffic(md, s, hub)
	return e
}

func TestTraffic(t *testing.T) {
	const inA, inB, internal = "--region=a", "--region=b", "oss-a-internal.aliyuncs.com"
	type spec = v1alpha1.ModelDistributionSpec
	modelHub := func(s *spec) { s.ModelSource = v1alpha1.ModelSource{HuggingFace: &v1alpha1.HuggingFaceSource{}} }
	privateOSS := func(s *spec) { s.ModelSource.OSS.Endpoint = internal }
	vpc := func(s *spec) { s.Targets.Registries[0].Options.VPC = true }
	noRegion := func(s *spec) { s.Targets.Registries[0] = v1alpha1.RegistryTarget{Host: "r.test"} }
	onDemand := func(s *spec) { s.Targets.Clusters.PreloadConfig = nil }
	firstTwoHave := func(layers ...bool) func(*registries.Survey) {
		return func(s *registries.Survey) {
			s.Packed, s.Registries[0].Has, s.Registries[1].Has = !slices.Contains(layers, false), layers, layers
		}
	}
	secondFails := func(s *registries.Survey) { s.Registries[1].Err = errors.New("down") }
	unlisted := func(s *registries.Survey) { s.Layers, s.SourceErr = nil, errors.New("down") }
	fleet := []clusters.Cluster{{Name: "near", Region: "b"}, {Name: "far-1", Region: "x"}, {Name: "far-2", Region: "x"}}
	for name, tc := range map[string]trafficCase{
		"one region":                 {flags: inA, registries: "a"},
		"hub in A":                   {flags: inA, registries: "abc", want: "a=4"},
		"hub in B":                   {flags: inB, registries: "abc", want: "a=2 b=4 a saves 2"},
		"hub elsewhere":              {flags: "--region=x", registries: "abc", want: "a=6 x=6 a saves 8"},
		"a hub without a region":     {registries: "ab", want: "a=2", says: "beside the source, because the Helm value cluster.region"},
		"a source without a region":  {flags: inB, registries: "ab", spec: modelHub, want: "=2 b=2", says: "the source has no region"},
		"neither has one":            {registries: "ab", spec: modelHub, want: "unknown", says: "unknown without --hub-region"},
		"a registry without one":     {flags: inB, registries: "b", spec: noRegion, want: "a=2 b=2", says: "no options.region"},
		"two repositories":           {flags: inA, registries: "abb", want: "a=2"},
		"a second version":           {flags: inA, registries: "abc", survey: firstTwoHave(true, false), want: "a=3"},
		"a registry is added":        {flags: inB, registries: "abc", survey: firstTwoHave(true, true), want: "b=2"},
		"the near registry fails":    {flags: inB, registries: "ab", survey: secondFails, want: "a=4 b=2 a saves 4"},
		"the built-in registry":      {flags: inB + " --tracker=t", want: "a=2", says: "built-in registry was not asked"},
		"clusters far away":          {flags: inA, registries: "ba", clusters: fleet, want: "a=6"},
		"they do not preload":        {flags: inA, registries: "ba", clusters: fleet, spec: onDemand, want: "a=2 b=4"},
		"a cluster without a region": {flags: inA, registries: "a", clusters: []clusters.Cluster{{Name: "c"}}, says: "a copy to the traffic: c"},
		"an engine":                  {flags: inA + " --engine=karmada", registries: "a", says: "only karmada knows"},
		"internal OSS nearby":        {flags: inA, registries: "a", spec: privateOSS},
		"internal OSS far away":      {flags: inB, registries: "b", spec: privateOSS, survey: unlisted, want: "unknown", says: "cannot reach " + internal},
		"with hub.reach":             {flags: inB + " --reach=" + internal + "=https://p.test", registries: "b", spec: privateOSS, want: "a=2"},
		"a VPC nearby":               {flags: inA, registries: "a", spec: vpc},
		"a VPC far away":             {flags: inA, registries: "b", spec: vpc, want: "a=2", says: "a hub in a cannot reach m-registry-vpc.b"},
		"a VPC far from clusters":    {flags: inA, registries: "ab", spec: vpc, clusters: fleet, want: "a=6", says: "mirror.reach: far-1, far-2"},
	} {
		e, got := tc.estimate(), []string{"unknown"}
		if traffic := e.Traffic; traffic != nil {
			got = nil
			for _, r := range traffic.Regions {
				got = append(got, fmt.Sprintf("%s=%d", r.Region, r.Bytes/gib))
			}
			if traffic.SavedBytes > 0 {
				got = append(got, fmt.Sprintf("%s saves %d", traffic.BetterHubRegion, traffic.SavedBytes/gib))
			}
		}
		if strings.Join(got, " ") != tc.want {
			t.Errorf("%s: %v, want %s", name, got, tc.want)
		}
		says := strings.Join(slices.Concat(e.Warnings, e.Notes), "\n")
		if !strings.Contains(says, tc.says) || (says == "") != (tc.says == "") {
			t.Errorf("%s: it says %q, want %q", name, says, tc.says)
		}
	}
	golden(t, "plan-traffic.txt", trafficCase{flags: inB, registries: "abcc", spec: vpc, clusters: fleet}.estimate().page())
}
