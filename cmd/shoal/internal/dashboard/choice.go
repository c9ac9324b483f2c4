package dashboard

import (
	"cmp"
	"net/url"
	"slices"
	"strconv"
	"strings"
)

// Tables have pages, so that all of them are within a few screens, and a browser draws them at once.
const rowsPerPage, nodesPerPage = 10, 25

// Tables that have pages, by the names of their parameters in the address.
const modelsTable, nodesTable, transfersTable, disksTable = "models", "nodes", "transfers", "disks"

// choice is what the user has selected. It is in the address, so that it survives a reload.
type choice struct {
	Model, Cluster string
	Node           string // a name, or a part of one
	pages          map[string]int
}

func parseChoice(q url.Values) choice {
	c := choice{Model: q.Get("model"), Cluster: q.Get("cluster"), Node: strings.TrimSpace(q.Get("node")), pages: map[string]int{}}
	for _, name := range []string{modelsTable, nodesTable, transfersTable, disksTable} {
		c.pages[name], _ = strconv.Atoi(q.Get(name)) // anything else means the first page
	}
	return c
}

// With returns the address of the page with one value changed. All tables start at their first page.
func (c choice) With(name, value string) string {
	q := url.Values{}
	for key, value := range map[string]string{"model": c.Model, "cluster": c.Cluster, "node": c.Node} {
		if value != "" {
			q.Set(key, value)
		}
	}
	if q.Del(name); value != "" {
		q.Set(name, value)
	}
	return "?" + q.Encode()
}

// OfNode returns the address of the view of one node.
func (choice) OfNode(cluster, node string) string {
	return choice{Cluster: cluster}.With("node", node) + "#node"
}

func (c choice) showsCluster(cluster string) bool { return c.Cluster == "" || c.Cluster == cluster }

// showsNode takes Node for a whole name if isName is true, so that node-1 does not match node-10.
func (c choice) showsNode(cluster, node string, isName bool) bool {
	if isName {
		return c.showsCluster(cluster) && node == c.Node
	}
	return c.showsCluster(cluster) && strings.Contains(strings.ToLower(node), strings.ToLower(c.Node))
}

// urgentFirst sorts a table that has several pages. A short one keeps its order, so that its rows do not move.
func urgentFirst[T any](rows []T, size int, urgency func(T) int) []T {
	if len(rows) <= size {
		return rows
	}
	return slices.SortedStableFunc(slices.Values(rows), func(a, b T) int { return cmp.Compare(urgency(a), urgency(b)) })
}

// paged is one page of a table.
type paged[T any] struct {
	Name             string
	Rows             []T
	First, Last, All int
	Previous, Next   string // addresses, or ""
}

// pageOf returns the chosen page of a table, or its last one if the table has become shorter.
func pageOf[T any](c choice, name string, rows []T, size int) paged[T] {
	last := max(0, len(rows)-1) / size
	n := min(max(c.pages[name], 0), last)
	p := paged[T]{Name: name, First: n*size + 1, Last: min((n+1)*size, len(rows)), All: len(rows)}
	p.Rows = rows[p.First-1 : p.Last]
	if n > 0 {
		p.Previous = c.With(name, strconv.Itoa(n-1)) + "#" + name
	}
	if n < last {
		p.Next = c.With(name, strconv.Itoa(n+1)) + "#" + name
	}
	return p
}
