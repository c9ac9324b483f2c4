package distribution

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/diagnosis"
	"github.com/shoal-project/shoal/internal/kube/nodeview"
	"github.com/shoal-project/shoal/internal/text/words"
)

// This file prints what nodes have. All of it needs the ClusterRole shoal-viewer.

// askNodes asks the controller. how is a method of nodeview.Client.
func (c *Client) askNodes(ctx context.Context, how func(*nodeview.Client, context.Context) (nodeview.Fleet, error)) (nodeview.Fleet, error) {
	nodes, err := nodeview.NewClient(c.config, c.shoalNamespace())
	if err != nil {
		return nodeview.Fleet{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, 2*nodeview.Timeout)
	defer cancel()
	return how(nodes, ctx)
}

// StatusOfNodes prints the nodes of the models that opts.Name stands for, or all nodes if that is "".
func (c *Client) StatusOfNodes(ctx context.Context, opts StatusOptions) (err error) {
	var found []*v1alpha1.ModelDistribution
	if opts.Name != "" {
		if found, err = c.findIn(ctx, c.namespaceFor(opts), opts.Name); err != nil {
			return err
		}
	}
	fleet, err := c.askNodes(ctx, (*nodeview.Client).Fleet)
	if err != nil {
		return err
	}
	if opts.Name == "" {
		return nodeList[nodeview.Node]{fleet.Nodes(), fleet.Gaps()}.print(nodesTable, opts.JSON, opts.Out)
	}
	return opts.printEach(found, func(d *v1alpha1.ModelDistribution, out io.Writer) error {
		return fleet.NodesOf(d).Print(out, opts.JSON)
	})
}

// StatusOfNode prints the models and the disk of a node, once for each cluster that has a node with this name.
func (c *Client) StatusOfNode(ctx context.Context, name string, asJSON bool, out io.Writer) error {
	fleet, err := c.askNodes(ctx, (*nodeview.Client).Fleet)
	if err != nil {
		return err
	}
	known, _ := c.All(ctx) // a member has none, and the nodes know most of what they would add
	list := nodeList[nodeview.NodeModels]{fleet.ModelsOn(name, known), fleet.Gaps()}
	if len(list.Nodes) == 0 {
		return fmt.Errorf("no peer reports for a node %q: shoal status --nodes lists the nodes%s",
			name, diagnosis.Prefixed("\n", strings.TrimSpace(list.gapLines())))
	}
	return list.print(func(all []nodeview.NodeModels) string {
		var pages []string
		for _, n := range all {
			pages = append(pages, nodePage(n, time.Now()))
		}
		return joinParts(pages...)
	}, asJSON, out)
}

// nodeList has nodes, and why others may be missing.
type nodeList[N nodeview.Node | nodeview.NodeModels] struct {
	Nodes      []N            `json:"nodes"`
	Incomplete []nodeview.Gap `json:"incomplete,omitempty"`
}

func (l nodeList[N]) print(text func([]N) string, asJSON bool, out io.Writer) error {
	if asJSON {
		return json.NewEncoder(out).Encode(l)
	}
	_, err := io.WriteString(out, joinParts(text(l.Nodes), l.gapLines()))
	return err
}

func (l nodeList[N]) gapLines() string {
	var text strings.Builder
	for _, gap := range l.Incomplete {
		fmt.Fprintln(&text, gap)
	}
	return text.String()
}

func nodesTable(all []nodeview.Node) string {
	if len(all) == 0 {
		return "No node reports.\n"
	}
	rows := [][]string{{"NODE", "CLUSTER", "MODELS", "STORED", "FREE", "ROOM", "PROBLEMS"}}
	for _, n := range all {
		var reasons []string
		for _, p := range n.Problems {
			reasons = append(reasons, p.Reason)
		}
		if n.Failed > 0 {
			reasons = append(reasons, words.Count(n.Failed, "failed model", "failed models"))
		}
		slices.Sort(reasons)
		rows = append(rows, []string{
			n.Name, n.Cluster, n.CompleteText(), n.StoredText(), n.FreeText(), n.RoomText(),
			strings.Join(slices.Compact(reasons), ", "),
		})
	}
	return words.Table(rows)
}

func nodePage(n nodeview.NodeModels, now time.Time) string {
	stored := n.StoredText()
	if n.OtherBytes > 0 {
		stored += ", which is " + words.Bytes(n.OtherBytes) + " more than the sizes of these models"
	}
	head := [][]string{{"Node:", n.Name}, {"Cluster:", n.Cluster}, {"Stored:", stored}, {"Free:", n.FreeText()}, {"Room:", n.RoomText()}}
	if text := nodeview.ReceivedText(n.Received); text != "" {
		head = append(head, []string{"Received:", text})
	}
	for _, p := range n.Problems {
		head = append(head, []string{"Problem:", p.Reason + ": " + p.Message})
	}
	rows := [][]string{{"NAMESPACE", "NAME", "STATE", "SIZE", "PODS", "LAST USED", "MESSAGE"}}
	var gaps []string
	for _, m := range n.Models {
		namespace, name, _ := strings.Cut(m.Name, ".")
		size := m.SizeText()
		if m.Copy.Bytes < m.Copy.Total {
			size = m.Copy.Progress()
		}
		rows = append(rows, []string{namespace, name, m.State, size, m.PodsText(), m.LastUsedText(now), m.Message})
		gaps = append(gaps, m.Gaps...)
	}
	return joinParts(words.Table(head), tableOrNothing(rows), gapLines(gaps))
}

// printEach prints something about each of the models that o.Name stands for. Unless that is one name,
// each text gets a heading, and JSON objects become the items of a list.
func (o StatusOptions) printEach(found []*v1alpha1.ModelDistribution, show func(*v1alpha1.ModelDistribution, io.Writer) error) error {
	if o.namesOne() {
		return show(found[0], o.Out)
	}
	var list struct {
		Items []json.RawMessage `json:"items"`
	}
	var texts []string
	for _, d := range found {
		var one bytes.Buffer
		if err := show(d, &one); err != nil {
			return err
		}
		list.Items, texts = append(list.Items, one.Bytes()), append(texts, d.Namespace+"/"+d.Name+":\n"+one.String())
	}
	if o.JSON {
		return json.NewEncoder(o.Out).Encode(list)
	}
	_, err := io.WriteString(o.Out, joinParts(texts...))
	return err
}
