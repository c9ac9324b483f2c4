package dashboard

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/shoal-project/shoal/internal/kube/nodeview"
	"github.com/shoal-project/shoal/internal/text/words"
	"github.com/shoal-project/shoal/tracker/wire"
)

// view is what the template shows. newView is a pure function.
type view struct {
	Title string
	Now   time.Time
	// Live says in the header whether all that the user may see could be read.
	Live    string
	Choice  choice
	Notices []notice
	// Blank means that nothing could be read. The page then has only its notices.
	Blank    bool
	Answers  []answer
	Chosen   *model   // may be nil
	Columns  []*model // of the table of nodes
	Clusters []nodeview.Cluster
	Legend   []place
	HasNodes bool
	// NodeViews are the nodes whose whole name is chosen.
	NodeViews []nodeView
	// AllModels means that no model can be missing from Models.
	AllModels bool

	Models       paged[*model]
	Nodes, Disks paged[node]
	Transfers    paged[transfer]
}

// notice is something that is missing from the page, or wrong in a cluster.
type notice struct {
	Tone        tone
	About, Text string
}

// answer is the short answer to one of the three questions of the page.
type answer struct {
	Question, Head, Text string
	Tone                 tone
	Link                 string
}

// maxNotices limits the notices. Each counts all nodes with the same reason, so only a large fleet has more.
const maxNotices = 12

func newView(title string, d Data, c choice, now time.Time) view {
	models := listModels(&d)
	v := view{Title: title, Now: now, Choice: c, Notices: listNotices(&d), Clusters: d.Fleet.Clusters, Legend: places()}
	v.HasNodes = slices.ContainsFunc(v.Clusters, func(c nodeview.Cluster) bool { return c.Error == "" })
	v.Blank = !v.HasNodes && len(models) == 0 && (d.DistributionsErr != nil || len(v.Clusters) > 0)
	v.Live, v.AllModels = d.liveText(v.Blank), d.hasAllModels()
	byID := map[string]*model{}
	for _, m := range models {
		byID[m.ID] = m
	}
	nodes, transfers := listNodes(d.Fleet), listTransfers(d.Fleet, byID)
	v.Answers = []answer{
		whereAnswer(models, len(nodes), &d), lateAnswer(models, transfers, &d, c), diskAnswer(byRoom(nodes), &d, c),
	}

	v.Columns, v.Chosen = models, byID[c.Model]
	if v.Chosen != nil {
		v.Columns = []*model{v.Chosen}
	} else if c.Model != "" && !v.Blank {
		v.Notices = append(v.Notices, notice{tonePlain, "Model", "there is no model " + c.Model})
	}
	v.NodeViews = listNodeViews(&d, c, byID)
	isName := len(v.NodeViews) > 0
	nodes = slices.DeleteFunc(nodes, func(n node) bool { return !c.showsNode(n.Cluster.Name, n.Name, isName) })
	transfers = slices.DeleteFunc(transfers, func(t transfer) bool {
		return !c.showsNode(t.Cluster, t.Node, isName) || v.Chosen != nil && t.Of != v.Chosen
	})
	v.Models = pageOf(c, modelsTable, urgentFirst(models, rowsPerPage, (*model).urgency), rowsPerPage)
	v.Nodes = pageOf(c, nodesTable, urgentFirst(nodes, nodesPerPage, node.urgency), nodesPerPage)
	v.Transfers = pageOf(c, transfersTable, transfers, rowsPerPage)
	v.Disks = pageOf(c, disksTable, byRoom(nodes), rowsPerPage)
	return v
}

// IsFleet reports whether the tables need a column for the cluster.
func (v view) IsFleet() bool { return len(v.Clusters) > 1 }

func listNotices(d *Data) (all []notice) {
	if d.DistributionsErr != nil {
		all = append(all, notice{toneBad, "Models", d.DistributionsErr.Error()})
	} else if d.Namespace != "" {
		all = append(all, notice{tonePlain, "Models", "only those of the namespace " + d.Namespace + " are shown"})
	}
	if errors.Is(d.FleetErr, nodeview.DeniedError{}) {
		all = append(all, notice{tonePlain, "Nodes", d.FleetErr.Error()})
	} else if d.FleetErr != nil {
		all = append(all, notice{toneBad, "Nodes", d.FleetErr.Error()})
	}
	var indirect []string
	var why string
	for i := range d.Fleet.Clusters {
		c := &d.Fleet.Clusters[i]
		about := "Cluster " + c.Name
		if c.Name == "" {
			about = "Region"
		}
		switch {
		case c.Indirect:
			indirect, why = append(indirect, c.Name), c.Error
		case c.Error != "":
			all = append(all, notice{toneBad, about, c.Error})
		case c.NoDesired:
			all = append(all, notice{toneBad, about, nodeview.NoDesired})
		case !c.Settled:
			all = append(all, notice{tonePlain, about, nodeview.Settling})
		}
		for _, p := range c.Problems() {
			all = append(all, notice{toneBad, about, words.Names(p.Nodes) + ": " + p.Message})
		}
	}
	if len(indirect) > 0 {
		all = append(all, notice{tonePlain, words.Names(indirect), why})
	}
	if more := len(all) - maxNotices; more > 0 {
		all = append(all[:maxNotices], notice{toneBad, "More", fmt.Sprint(more, " further notices are left out: run shoal doctor")})
	}
	return all
}

func whereAnswer(models []*model, nodes int, d *Data) answer {
	a := answer{Question: "Where are my models?", Head: words.Count(len(models), "model", "models"), Tone: tonePlain, Link: "#models"}
	if len(models) == 0 && !d.hasAllModels() {
		a.Head = "Not known"
	} else if nodes > 0 {
		a.Head += ", " + words.Count(nodes, "node", "nodes")
	}
	var parts []string
	for _, p := range places() {
		var sum int
		for _, m := range models {
			sum += m.Spread.Places[p.Place]
		}
		if sum > 0 {
			parts = append(parts, fmt.Sprint(sum, " ", p.Text()))
		}
	}
	if len(parts) > 0 {
		a.Text = "Copies: " + strings.Join(parts, ", ") + ". "
	}
	if !d.hasAllNodes() {
		a.Text += "Not all copies are known."
	}
	a.Text = cmp.Or(a.Text, "No node has a model.")
	return a
}

func lateAnswer(models []*model, transfers []transfer, d *Data, c choice) answer {
	a := answer{Question: "What is late?", Head: "Nothing", Text: "No model is on its way.", Tone: toneGood, Link: "#models"}
	if !d.hasAllModels() || !d.hasAllNodes() {
		a.Head, a.Text, a.Tone = "Not known", "The page does not see all models and nodes.", tonePlain
	}
	with := func(t tone) []*model {
		return slices.DeleteFunc(slices.Clone(models), func(m *model) bool { return m.Tone != t })
	}
	if bad := with(toneBad); len(bad) > 0 {
		a.Head, a.Tone = words.Count(len(bad), "model needs", "models need")+" help", toneBad
		a.Text, a.Link = bad[0].Name+": "+bad[0].obstacle(), c.With("model", bad[0].ID)+"#way"
		return a
	}
	busy := with(toneBusy)
	if len(busy) == 0 {
		return a
	}
	a.Head, a.Tone = words.Count(len(busy), "model is", "models are")+" on the way", toneBusy
	a.Text, a.Link = busy[0].Name+": "+busy[0].Summary, c.With("model", busy[0].ID)+"#way"
	sum := nodeview.Copy{Place: wire.PlaceArriving}
	for _, t := range transfers {
		sum.BytesPerSecond, sum.SecondsLeft = sum.BytesPerSecond+t.BytesPerSecond, max(sum.SecondsLeft, t.SecondsLeft)
	}
	if sum.SecondsLeft > 0 {
		a.Text = fmt.Sprintf("%s at %s together. The slowest has %s left.",
			words.Count(len(transfers), "transfer", "transfers"), sum.Rate(), sum.Left())
		a.Link = "#transfers"
	}
	return a
}

// diskAnswer gets the result of byRoom.
func diskAnswer(disks []node, d *Data, c choice) answer {
	a := answer{Question: "Which disk fills next?", Head: "Not known", Text: "No disk is known.", Tone: tonePlain, Link: "#disks"}
	if len(disks) == 0 {
		return a
	}
	n := disks[0]
	a.Link = c.OfNode(n.Cluster.Name, n.Name)
	a.Head, a.Text = n.Name, "It has room for "+words.Bytes(max(0, n.RoomLeft))+" more."
	if n.IsFull() {
		a.Tone, a.Text = toneBad, "It has no room for another model."
	}
	if !d.hasAllNodes() {
		a.Text += " Not all disks are known."
	}
	return a
}
