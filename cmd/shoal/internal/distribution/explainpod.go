package distribution

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/cmd/shoal/internal/timeline"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
)

// ExplainPod prints the start of a Pod as a timeline. It reads only the Pod and its Events, so it works in any cluster.
func (c *Client) ExplainPod(ctx context.Context, name string, asJSON bool, out io.Writer) error {
	core, err := typedcorev1.NewForConfig(c.config)
	if err != nil {
		return err
	}
	pod, err := core.Pods(c.namespace).Get(ctx, name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return fmt.Errorf("there is no Pod %s in namespace %s: check --namespace and --context", name, c.namespace)
	}
	if err != nil {
		return readable(err)
	}
	events, err := core.Events(c.namespace).List(ctx, metav1.ListOptions{
		FieldSelector: fields.OneTermEqualSelector("involvedObject.uid", string(pod.UID)).String(),
	})
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if err != nil { // the timeline reports it
		events = &corev1.EventList{}
	}
	t := timeline.New(pod, events.Items, err, time.Now())
	t.Advice += c.whoActs(ctx, t.Needs)
	if asJSON {
		return json.NewEncoder(out).Encode(t)
	}
	_, err = io.WriteString(out, t.Text())
	return err
}

// limitOfPods returns the latest Event ModelOverLimit of a Pod that waits for d, or "" if it cannot find one.
// Shoal sets spec.maxBytes of such an object itself, so only the Event names the values to change.
func (c *Client) limitOfPods(ctx context.Context, d *v1alpha1.ModelDistribution) (string, error) {
	if !modeluse.IsClaimName(d.Name) || !modeluse.WaitsForRoom(d) {
		return "", nil
	}
	core, err := typedcorev1.NewForConfig(c.config)
	if err != nil {
		return "", err
	}
	messages, err := modeluse.LimitMessages(ctx, core, d.Namespace)
	if err != nil {
		return "", err
	}
	pods, err := core.Pods(d.Namespace).List(ctx, metav1.ListOptions{FieldSelector: "status.phase=Pending"})
	if err != nil {
		return "", err
	}
	for _, pod := range pods.Items {
		if messages[pod.UID] != "" && modeluse.Mounts(&pod, d.Name) {
			return messages[pod.UID], nil
		}
	}
	return "", nil
}

// suggestPod adds a hint to the error about a ModelDistribution, if a Pod has its name.
func (c *Client) suggestPod(ctx context.Context, name string, failed error) error {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second) // do not wait twice for a cluster that is away
	defer cancel()
	if c.ExplainPod(ctx, name, true, io.Discard) != nil {
		return failed
	}
	return fmt.Errorf("%w\nFor the Pod with this name, use: shoal explain pod/%s --namespace %s", failed, name, c.namespace)
}
