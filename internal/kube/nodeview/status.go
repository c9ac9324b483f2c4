package nodeview

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/text/words"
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

// String returns the gap as a sentence.
func (g Gap) String() string {
	return words.OneLine("Nodes of cluster " + g.Cluster + " may be missing: " + g.Message)
}

// cluster returns the cluster with a name. If there is none, the result has only an Error.
func (f Fleet) cluster(name string) *Cluster {
	if i := slices.IndexFunc(f.Clusters, func(c Cluster) bool { return c.Name == name }); i >= 0 {
		return &f.Clusters[i]
	}
	return &Cluster{Name: name, Error: "the hub does not know this cluster"}
}

// gaps returns why nodes of c may be missing, or nil.
func (c *Cluster) gaps() []Gap {
	if c.NoDesired {
		return []Gap{{c.Name, NoDesired}}
	}
	if c.Settled {
		return nil
	}
	return []Gap{{c.Name, cmp.Or(c.Error, Settling)}}
}

// Gaps returns why nodes of any cluster may be missing.
func (f Fleet) Gaps() (all []Gap) {
	for i := range f.Clusters {
		all = append(all, f.Clusters[i].gaps()...)
	}
	return all
}

// NodesOf returns the nodes that have the model of d, or should have it.
func (f Fleet) NodesOf(d *v1alpha1.ModelDistribution) ModelNodes {
	found := ModelNodes{Namespace: d.Namespace, Name: d.Name, Nodes: []Copy{}, isReady: d.Status.Phase == v1alpha1.PhaseReady}
	for _, status := range d.Status.Clusters {
		c := f.cluster(status.Name)
		found.Incomplete = append(found.Incomplete, c.gaps()...)
		for _, one := range c.Copies(func(model string, _ wire.Place) bool { return model == status.Replica }) {
			if one.Place == wire.PlaceDisk && one.Total == 0 { // nodes report no size for a copy that nothing uses
				one.Bytes, one.Total = d.Status.Bytes, d.Status.Bytes
			}
			found.Nodes = append(found.Nodes, one)
		}
	}
	slices.SortStableFunc(found.Nodes, func(a, b Copy) int {
		return cmp.Or(cmp.Compare(a.Cluster, b.Cluster), CompareNames(a.Node, b.Node))
	})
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
		text.WriteString(words.Table(rows))
	} else if len(m.Incomplete) == 0 {
		fmt.Fprintf(&text, "No node has %s/%s, or fetches it.\n", m.Namespace, m.Name)
	}
	for _, gap := range m.Incomplete {
		fmt.Fprintln(&text, gap)
	}
	if !m.isReady {
		fmt.Fprintf(&text, "It is not Ready: shoal explain %s -n %s says why.\n", m.Name, m.Namespace)
	}
	_, err := io.WriteString(out, text.String())
	return err
}
