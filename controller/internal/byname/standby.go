package byname

import (
	"context"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/kube/podmodels"
)

// admittedAnnotation repeats the annotation for which a Pod got its volumes. The chart's webhook.yaml compares the two,
// so that a Pod does not need the standby if the controller has answered.
const admittedAnnotation = "shoal.dev/admitted"

// Standby is the admission without the loop, for the Pods that the controller has not admitted.
type Standby struct{ *Controller }

// NewStandby returns a Standby that reads from apiServer.
func NewStandby(apiServer client.Client, cfg Config) Standby {
	// The API server calls it only for allowed namespaces. During an upgrade, its own list could be out of date.
	cfg.Namespaces = []string{"*"}
	return Standby{&Controller{cfg: cfg, client: apiServer, cache: apiServer}}
}

// AdmitPod implements scheduling.Admitter.
func (s Standby) AdmitPod(ctx context.Context, pod *corev1.Pod, namespace string) (warnings []string, err error) {
	if pod.Annotations[admittedAnnotation] == pod.Annotations[modeluse.Annotation] && !podmodels.Missed(pod) {
		return nil, nil
	}
	return s.Controller.AdmitPod(ctx, pod, namespace)
}
