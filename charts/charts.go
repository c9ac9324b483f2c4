// Package charts is the Helm chart that installs Shoal. Its Chart.yaml is the only place that states Shoal's version.
package charts

import (
	_ "embed" // Chart.yaml and values.yaml
	"fmt"

	"sigs.k8s.io/yaml"
)

//go:embed shoal/Chart.yaml
var chart []byte

//go:embed shoal/values.yaml
var values string

// Values returns the chart's default values in YAML.
func Values() []byte { return []byte(values) }

// Version returns Shoal's version as tags and image references have it, such as "v0.1.0".
func Version() string {
	var c struct {
		AppVersion string `json:"appVersion"`
	}
	if err := yaml.Unmarshal(chart, &c); err != nil {
		panic(fmt.Sprintf("Chart.yaml, which is part of this program: %v", err))
	}
	return "v" + c.AppVersion
}
