package distribution

import (
	"fmt"
	"regexp"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/clusters"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/cloud/acr"
	"github.com/shoal-project/shoal/internal/text/words"
)

// This file finds private endpoints that are used from another region. They are only warnings,
// because linked networks can reach them:
// https://alibabacloud.com/help/en/acr/use-cases/access-enterprise-edition-instances-across-regions-or-from-idc

var internalOSS = regexp.MustCompile(`^(?:https?://)?oss-([a-z0-9-]+)-internal\.aliyuncs\.com(?::\d+)?/?$`)

// privateRegion returns the region of an internal endpoint of OSS or ACR, and "" for other endpoints.
func privateRegion(endpoint string) string {
	if found := internalOSS.FindStringSubmatch(endpoint); found != nil {
		return found[1]
	}
	if host, _ := acr.ParseHost(endpoint); host.Network != "" {
		return host.Region
	}
	return ""
}

func (e *estimate) warnOfPrivateEndpoints(spec *v1alpha1.ModelDistributionSpec, hub hubFacts) {
	m := registries.BordersOf(spec, hub.region)
	endpoints := []string{m.SourceHost}
	if oss := spec.ModelSource.OSS; oss != nil {
		endpoints = append(endpoints, string(oss.Endpoint))
	}
	for _, l := range m.Registries {
		endpoints = append(endpoints, l.Host)
	}
	warned := map[string]bool{}
	for _, endpoint := range endpoints {
		region := privateRegion(endpoint)
		if region == "" || region == m.Hub || hub.reached[endpoint] || warned[endpoint] {
			continue
		}
		warned[endpoint] = true
		e.Warnings = append(e.Warnings, fmt.Sprintf("a hub in %s cannot reach %s unless its network is linked "+
			"to %s: use the public endpoint, here or in the Helm value hub.reach", m.Hub, endpoint, region))
	}
}

// warnOfPrivatePulls checks the registry of the clusters whose regions have none.
func (e *estimate) warnOfPrivatePulls(host string, pulling []clusters.Cluster) {
	region := privateRegion(host)
	var names []string
	for _, c := range pulling {
		if region != "" && c.Region != region {
			names = append(names, c.Name)
		}
	}
	if len(names) > 0 {
		e.Warnings = append(e.Warnings, fmt.Sprintf("these clusters pull from %s, so they need a network that is "+
			"linked to %s, or the Helm value mirror.reach: %s", host, region, words.FirstOf(names, ", ")))
	}
}
