package distribution

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"

	authorizationv1 "k8s.io/api/authorization/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	typedauthorizationv1 "k8s.io/client-go/kubernetes/typed/authorization/v1"

	"github.com/shoal-project/shoal/internal/text/problem"
)

// This file tells users which rights they lack, and who has them.

// denial matches RBAC's refusal of a request for a team's objects (k8s.io/apiserver, responsewriters.Forbidden).
var denial = regexp.MustCompile(`User "([^"']+)" cannot (\w+) resource "(?:modeldistributions|retainedimages)" in API group "[^"]+" ` +
	`(?:in the namespace "([^"]+)"|at the cluster scope)`)

// adviseOnRights returns the end of the API server's message: which role the request needs, and who binds it. It is ""
// unless RBAC has refused the request.
func adviseOnRights(message string) string {
	found := denial.FindStringSubmatch(message)
	if found == nil {
		return ""
	}
	user, verb, namespace := found[1], found[2], found[3]
	if namespace == "" {
		return "\nYou may not read all namespaces. Choose one with --namespace, " +
			"or ask the cluster's administrator for the ClusterRole shoal-viewer."
	}
	role, other := problem.EditorRole, ""
	if slices.Contains([]string{"get", "list", "watch"}, verb) { // commands that write also begin with a read
		role, other = problem.ReaderRole, ", or "+problem.EditorRole+" to change models too"
	}
	binding := role + "-" + notInName.ReplaceAllString(user, "-")
	return fmt.Sprintf("\nThis needs the ClusterRole %[1]s in the namespace %[2]s%[3]s. The cluster's administrator must bind it:"+
		"\n  kubectl create rolebinding %[4]s --clusterrole %[1]s --namespace %[2]s --user '%[5]s'",
		role, namespace, other, binding, user)
}

// notInName matches what a user's name may have, but a shell or the name of a RoleBinding would not take.
var notInName = regexp.MustCompile(`[^\w.-]+`)

func (c *Client) shoalNamespace() string { return cmp.Or(c.ShoalNamespace, "shoal-system") }

// whoActs returns the note on who must act, or "" if the user administers Shoal and so needs nobody else.
func (c *Client) whoActs(ctx context.Context, needs problem.Needs) string {
	note := needs.Note()
	if note == "" {
		return ""
	}
	upgrade := authorizationv1.ResourceAttributes{
		Verb: "patch", Namespace: c.shoalNamespace(), Group: "apps", Resource: "deployments",
	}
	if !c.isDenied(ctx, upgrade) {
		return ""
	}
	return note
}

// isDenied reports whether Kubernetes says that the user may not do something. It is false if there is no answer.
func (c *Client) isDenied(ctx context.Context, what authorizationv1.ResourceAttributes) bool {
	client, err := typedauthorizationv1.NewForConfig(c.config)
	if err != nil {
		return false
	}
	review, err := client.SelfSubjectAccessReviews().Create(ctx, &authorizationv1.SelfSubjectAccessReview{
		Spec: authorizationv1.SelfSubjectAccessReviewSpec{ResourceAttributes: &what},
	}, metav1.CreateOptions{})
	return err == nil && !review.Status.Allowed
}
