package fleet

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"strings"

	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/shoal-project/shoal/controller/clusters"
	"github.com/shoal-project/shoal/internal/text/words"
)

// Access says how an administrator reaches a cluster: by a context of the kubeconfig, which can be empty, and the namespace of
// Shoal there. It is part of the commands that the messages below suggest.
type Access struct{ Context, Namespace string }

// InstallCommand returns the command that installs Shoal in a new member. The chart uses the region of a member only to
// print the complete command shoal cluster add.
func (a Access) InstallCommand(e Description) string {
	c := fmt.Sprintf("helm install shoal charts/shoal --kube-context %s --namespace %s --create-namespace --set hub.enabled=false,cluster.name=%s", a.Context, a.Namespace, e.Name)
	if e.Region != "" {
		c += ",cluster.region=" + e.Region
	}
	return c
}

// Print prints the result of Hub.Add for the cluster name, and warnings to stderr.
func (a AddResult) Print(w, stderr io.Writer, name string) {
	if a.Changed {
		fmt.Fprintf(w, "Cluster %s has a new token, and the old one is revoked. The hub uses %s.\n", name, a.Server)
	} else {
		fmt.Fprintf(w, "Cluster %s is added. The hub uses %s.\n", name, a.Server)
		fmt.Fprintf(w, "It now gets the models of every ModelDistribution that chooses it: with allClusters, the name %s, or its labels.\n", name)
	}
	if a.TokenLife == 0 {
		fmt.Fprintln(stderr, "warning: the token does not expire, because the hub or the cluster may have a release of Shoal that cannot renew it. Upgrade both, and run this again.")
	} else {
		fmt.Fprintf(w, "The token is valid for %s, and the hub renews it.\n", duration.HumanDuration(a.TokenLife))
	}
	switch {
	case a.Loopback:
		fmt.Fprintf(stderr, "warning: %s is an address of this machine only. If the hub runs elsewhere, run this again with --server and an address that the hub can reach.\n", a.Server)
	case a.UnreachableHere:
		fmt.Fprintf(stderr, "warning: %s does not answer on this machine, so only the token was checked. The hub must be able to reach this address.\n", a.Server)
	}
}

// listItem is a cluster in the JSON output of PrintList.
type listItem struct {
	Name    string            `json:"name"`
	Region  string            `json:"region,omitempty"`
	Server  string            `json:"server,omitempty"`
	Labels  map[string]string `json:"labels,omitempty"`
	Secret  string            `json:"secret"`
	Status  string            `json:"status"` // Ready, or a clusters.Reason
	Message string            `json:"message,omitempty"`
}

// PrintList prints the result of Hub.List.
func PrintList(w io.Writer, all []clusters.Cluster, asJSON bool) error {
	items := []listItem{}
	rows := [][]string{{"NAME", "REGION", "SERVER", "STATUS"}}
	for _, c := range all {
		i := listItem{Name: c.Name, Region: c.Region, Server: c.Server, Labels: c.Labels, Secret: c.Secret, Status: "Ready"}
		status := i.Status
		if c.Err != nil {
			i.Status, i.Message = string(c.Err.Reason), clusters.WithoutName(c.Err)
			status = i.Status + ": " + i.Message
		}
		items = append(items, i)
		rows = append(rows, []string{c.Name, c.Region, c.Server, status})
	}
	if asJSON {
		return json.NewEncoder(w).Encode(map[string]any{"items": items})
	}
	text := words.Table(rows)
	if len(all) == 0 {
		text = "The hub has no other clusters. Add one: shoal cluster add NAME --context CONTEXT\n"
	}
	_, err := io.WriteString(w, text)
	return err
}

// NewStillDeliversError returns the error for a cluster that cannot be removed because of deliveries.
func NewStillDeliversError(name string, deliveries []Delivery) error {
	var b strings.Builder
	for _, d := range deliveries {
		b.WriteString("\n  " + d.Distribution)
	}
	return fmt.Errorf("these ModelDistributions still deliver to cluster %s: remove it from their targets and wait until the hub has deleted the models, or give --force, and the models stay there:%s", name, &b)
}

// PrintRemoved prints the result of Hub.Remove, and what is left in the cluster. known says whether the hub had the cluster.
func (a Access) PrintRemoved(w io.Writer, name string, known bool, revoked int, deliveries []Delivery) {
	if known {
		fmt.Fprintf(w, "Cluster %s is removed from the hub.\n", name)
	}
	context := cmp.Or(a.Context, "CONTEXT")
	a.printToken(w, name, revoked)
	var replicas []string
	for _, d := range deliveries {
		if d.Replica != "" {
			replicas = append(replicas, d.Replica)
		}
	}
	if len(replicas) > 0 {
		fmt.Fprintf(w, "Its models are still there. To delete them: kubectl --context %s delete modelreplicas %s\n", context, strings.Join(replicas, " "))
	}
	fmt.Fprintf(w, "Shoal is still installed there. To uninstall it: helm uninstall shoal --kube-context %s --namespace %s\n", context, a.Namespace)
}

// PrintRevoked prints the result of Hub.Remove for a hub that uses an engine.
func (a Access) PrintRevoked(w io.Writer, name string, revoked int) {
	fmt.Fprintf(w, "The hub has no credentials for cluster %s any more. Its models still come through the engine.\n", name)
	a.printToken(w, name, revoked)
}

func (a Access) printToken(w io.Writer, name string, revoked int) {
	switch {
	case a.Context == "":
		fmt.Fprintf(w, "The hub's token in the cluster is still valid. To revoke it: shoal cluster remove %s --context CONTEXT\n", name)
	case revoked > 0:
		fmt.Fprintln(w, "The hub's token in the cluster is revoked.")
	default:
		fmt.Fprintln(w, "The cluster has no token that this command created for the hub.")
	}
}
