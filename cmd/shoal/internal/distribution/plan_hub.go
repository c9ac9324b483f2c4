package distribution

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/shoal-project/shoal/controller/clusters"
)

// hubFacts is what a plan knows about the place of the hub and its clusters.
type hubFacts struct {
	// region may be "". regionErr then says why.
	region    string
	regionErr error
	// reached has the hosts to which hub.reach gives another address.
	reached map[string]bool
	// clusters are those of the fleet. clustersErr is why there may be more.
	clusters    []clusters.Cluster
	clustersErr error
}

// readHub reads the controller's Deployment, and the Secrets that describe clusters. Errors are part
// of the result, because few users may read these.
func readHub(ctx context.Context, kube kubernetes.Interface, opts PlanOptions) hubFacts {
	namespace := cmp.Or(opts.ShoalNamespace, "shoal-system")
	controller, err := kube.AppsV1().Deployments(namespace).Get(ctx, "shoal-controller", metav1.GetOptions{})
	if err != nil {
		err = fmt.Errorf("the controller cannot be read in --shoal-namespace %s: %w", namespace, err)
		return hubFacts{region: opts.HubRegion, regionErr: err, clustersErr: err}
	}
	hub := hubOf(controller)
	hub.region = cmp.Or(opts.HubRegion, hub.region)
	if hub.clustersErr == nil {
		secrets, err := clusters.Secrets(ctx, kube.CoreV1().Secrets(namespace))
		hub.clusters, hub.clustersErr = append(hub.clusters, clusters.Read(secrets)...), err
	}
	return hub
}

// hubOf reads the flags as the chart writes them. Of the clusters, it returns only the hub's own.
func hubOf(controller *appsv1.Deployment) hubFacts {
	hub, flags := hubFacts{reached: map[string]bool{}}, map[string]string{}
	for _, container := range controller.Spec.Template.Spec.Containers {
		if container.Name != "controller" {
			continue
		}
		for _, arg := range container.Args {
			name, value, _ := strings.Cut(arg, "=")
			flags[name] = value
			if name == "--reach" {
				host, _, _ := strings.Cut(value, "=")
				hub.reached[host] = true
			}
		}
	}
	if hub.region = flags["--region"]; hub.region == "" {
		hub.regionErr = errors.New("the Helm value cluster.region is not set")
	}
	if engine := cmp.Or(flags["--engine"], "direct"); engine != "direct" {
		hub.clustersErr = fmt.Errorf("only %s knows their regions", engine)
	} else if flags["--tracker"] != "" {
		hub.clusters = []clusters.Cluster{{Name: flags["--cluster-name"], Region: hub.region, Hub: true}}
	}
	return hub
}
