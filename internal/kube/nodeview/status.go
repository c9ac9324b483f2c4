package nodeview

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/terminal/table"
	"github.com/shoal-project/shoal/tracker/wire"
)

// Settling is the message about a cluster whose list of nodes may be incomplete.
const Settling = "its tracker has just started, and waits for the reports of the nodes"

// ModelNodes is the result of shoal status --nodes.
type ModelNodes struct {
	Namespace string `json:"namespace"`
	Name      string `json:"name"`
	Nodes     []Copy `json:"nodes"`
	// Incomplete are the model's clusters whose nodes may be missing.
	Incomplete []Gap `json:"incomplete,omitempty"`

	isReady bool
}

// Gap is why the nodes of a cluster may be missing.
type Gap struct {
	Cluster string `json:"cluster"`
	Message string `json:"message"`
}

// NodesOf returns the nodes that have the model of d, or should have it.
func (f Fleet) NodesOf(d *v1alpha1.ModelDistribution) ModelNodes {
	found := ModelNodes{Namespace: d.Namespace, Name: d.Name, Nodes: []Copy{}, isReady: d.Status.Phase == v1alpha1.PhaseReady}
	for _, status := range d.Status.Clusters {
		i := slices.IndexFunc(f.Clusters, func(c Cluster) bool { return c.Name == status.Name })
		if i < 0 {
			found.Incomplete = append(found.Incomplete, Gap{status.Name, "the hub does not know this cluster"})
			continue
		}
		c := &f.Clusters[i]
		if !c.Settled {
			found.Incomplete = append(found.Incomplete, Gap{c.Name, cmp.Or(c.Error, Settling)})
		}
		for _, one := range c.Copies(func(model string, _ wire.Place) bool { return model == status.Replica }) {
			if one.Place == wire.PlaceDisk && one.Total == 0 { // nodes report no size for a copy that nothing uses
				one.Bytes, one.Total = d.Status.Bytes, d.Status.Bytes
			}
			found.Nodes = append(found.Nodes, one)
		}
	}
	return found
}

// Print prints a table, or one JSON object.
func (m ModelNodes) Print(out io.Writer, asJSON bool) error {
	if asJSON {
		return json.NewEncoder(out).Encode(m)
	}
	rows := [][]string{{"NODE", "CLUSTER", "STATE", "BYTES", "RATE", "LEFT", "HOLDERS", "MESSAGE"}}
	for _, c := range m.Nodes {
		rows = append(rows, []string{c.Node, c.Cluster, c.State, c.Progress(), c.Rate(), c.Left(), c.From(), c.Message})
	}
	var text strings.Builder
	if len(m.Nodes) > 0 {
		text.WriteString(table.Text(rows))
	} else if len(m.Incomplete) == 0 {
		fmt.Fprintf(&text, "No node has %s/%s, or fetches it.\n", m.Namespace, m.Name)
	}
	for _, gap := range m.Incomplete {
		fmt.Fprintln(&text, table.OneLine("Nodes of cluster "+gap.Cluster+" may be missing: "+gap.Message))
	}
	if !m.isReady {
		fmt.Fprintf(&text, "It is not Ready: shoal explain %s -n %s says why.\n", m.Name, m.Namespace)
	}
	_, err := io.WriteString(out, text.String())
	return err
}
