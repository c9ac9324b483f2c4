package distribution

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/diagnosis"
	"github.com/shoal-project/shoal/internal/text/words"
)

// A namespace can have the claim of a model without its ModelDistribution: that is in the hub of this cluster, or in a
// namespace that shares the model. This file says what the claim alone shows.

// modelClaims selects the claims that Pods mount. See ReplicaLabel and storeLabel in package member.
const modelClaims = "shoal.dev/replica,!shoal.dev/fluid-store"

// modelClaim is the claim of a model.
type modelClaim struct {
	name  string
	phase corev1.PersistentVolumeClaimPhase
	owner string // the namespace of the ModelDistribution, which has the claim's name
}

// claimsWithout returns the namespace's claims of models, without those of the given ModelDistributions.
func (c *Client) claimsWithout(ctx context.Context, known []*v1alpha1.ModelDistribution) (all []modelClaim) {
	core, err := typedcorev1.NewForConfig(c.config)
	if err != nil {
		return nil
	}
	claims, err := core.PersistentVolumeClaims(c.namespace).List(ctx, metav1.ListOptions{LabelSelector: modelClaims})
	if err != nil { // the caller has an answer about the ModelDistributions, which is what the user has asked for
		return nil
	}
	for _, claim := range claims.Items {
		owner, _, _ := strings.Cut(claim.Spec.VolumeName, ".")
		isKnown := slices.ContainsFunc(known, func(d *v1alpha1.ModelDistribution) bool { return d.Name == claim.Name })
		if !isKnown {
			all = append(all, modelClaim{claim.Name, claim.Status.Phase, owner})
		}
	}
	return all
}

// findClaim returns what the claim with a name shows, if missing says that there is no such ModelDistribution.
// Otherwise it returns nil.
func (c *Client) findClaim(ctx context.Context, name string, missing error) *diagnosis.Finding {
	if !errors.Is(missing, errNoObject) && !errors.Is(missing, errUnknownKind) {
		return nil
	}
	claims := c.claimsWithout(ctx, nil)
	i := slices.IndexFunc(claims, func(claim modelClaim) bool { return claim.name == name })
	if i < 0 {
		return nil
	}
	return &diagnosis.Finding{
		State: diagnosis.StateElsewhere,
		Summary: fmt.Sprintf("The claim %s is %s. The state of its model is not known here: "+
			"the ModelDistribution is in the namespace %s of the hub, unless it was deleted.",
			name, claims[i].phase, claims[i].owner),
		Advice: fmt.Sprintf("For a Pod that waits, run: shoal explain pod/NAME --namespace %s. "+
			"For the model, run in the hub: shoal explain %s --namespace %s", c.namespace, name, claims[i].owner),
	}
}

// claimsText returns the table of claims whose ModelDistribution is elsewhere, or "" if there are none.
func claimsText(claims []modelClaim) string {
	if len(claims) == 0 {
		return ""
	}
	rows := [][]string{{"CLAIM", "STATE", "NAMESPACE IN THE HUB"}}
	for _, claim := range claims {
		rows = append(rows, []string{claim.name, string(claim.phase), claim.owner})
	}
	return "\nThese claims belong to models of another cluster or namespace, whose state is not known here:\n" +
		words.Table(rows)
}
