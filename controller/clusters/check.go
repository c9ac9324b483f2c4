package clusters

import (
	"context"
	"net/http"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
)

// KubeconfigLabel is "true" on a Secret whose key kubeconfig describes the cluster with the Secret's name.
const KubeconfigLabel = "sigs.k8s.io/multicluster-runtime-kubeconfig"

// RegionLabel is the label or annotation of a Secret with the region of the cluster.
const RegionLabel = "shoal.dev/region"

// Secrets returns the Secrets of a namespace that describe clusters.
func Secrets(ctx context.Context, namespace interface {
	List(context.Context, metav1.ListOptions) (*corev1.SecretList, error)
},
) ([]corev1.Secret, error) {
	var all []corev1.Secret
	for n, c := range conventions() { // a label selector cannot express "or"
		list, err := namespace.List(ctx, metav1.ListOptions{LabelSelector: c.label + "=" + c.value})
		if err != nil {
			return nil, err
		}
		for _, s := range list.Items {
			if first := conventions()[0]; n == 0 || s.Labels[first.label] != first.value {
				all = append(all, s)
			}
		}
	}
	return all, nil
}

// Read returns the clusters that Secrets describe, sorted by name. It sends no requests: Err only reports problems with
// the Secrets themselves.
func Read(secrets []corev1.Secret) []Cluster {
	var all []Cluster
	for _, e := range readSecrets(nil, secrets) {
		all = append(all, e.Cluster)
	}
	return all
}

const (
	// answerTimeout is how long Check waits for a cluster. It is short because a user is waiting for the result.
	answerTimeout = 5 * time.Second
	// maxParallelChecks limits the connections of Check. With a few hundred clusters that are all down, Check needs
	// half a minute.
	maxParallelChecks = 64
)

// Check is like Read, and also tries to list the ModelReplicas of each cluster. Err is what an Inventory on this
// machine would report.
func Check(ctx context.Context, secrets []corev1.Secret) []Cluster {
	entries := readSecrets(nil, secrets)
	all := make([]Cluster, len(entries))
	var asking errgroup.Group
	asking.SetLimit(maxParallelChecks)
	for n, e := range entries {
		all[n] = e.Cluster
		if e.connection != nil {
			asking.Go(func() error {
				all[n].Err = askCluster(ctx, &e)
				return nil
			})
		}
	}
	_ = asking.Wait() // always nil
	return all
}

func askCluster(ctx context.Context, e *entry) *Error {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	link, err := newTransport(e.connection, false)
	if err != nil {
		return newError(e.Name, Invalid, "Secret %s cannot be used: %v", e.Secret, err)
	}
	defer link.close()
	url := strings.TrimSuffix(e.connection.Host, "/") + "/apis/" + shoalv1alpha1.GroupVersion().String() + "/modelreplicas?limit=1"
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return newError(e.Name, Invalid, "Secret %s cannot be used: %v", e.Secret, err)
	}
	w := &writer{cluster: e.Name, host: host(e.connection.Host), source: "Secret " + e.Secret}
	answer, err := link.roundTripper.RoundTrip(request)
	if err != nil {
		return w.connectionError(err)
	}
	_ = answer.Body.Close()
	return w.statusError(answer.StatusCode)
}
