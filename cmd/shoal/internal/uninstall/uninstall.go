// Package uninstall removes what Helm cannot remove from a cluster. The pre-delete hook of Shoal's chart runs it as
// `shoal uninstall`. It does these steps:
//
//  1. Check that no Pod uses a model.
//  2. Stop the controller, and remove its finalizers, so that its objects can be deleted without it. Their statuses
//     say that Shoal is gone.
//  3. Stop the built-in registry, and let the peers restore their nodes.
//
// Each step can be repeated, so a second run continues after a failure.
package uninstall

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/util/retry"
)

// Config configures Run. Timeout and Release are optional.
type Config struct {
	Kube          kubernetes.Interface
	Distributions dynamic.NamespaceableResourceInterface
	Replicas      dynamic.NamespaceableResourceInterface
	Namespace     string // of Shoal
	KeepModels    bool   // on the disks of the nodes
	CRDsStay      bool   // whether Helm will keep the CRDs; only affects the messages
	// Timeout is how long Run waits for Pods while nothing changes. Default: 2 minutes, which is longer than a node
	// needs to pull an image or to delete a few TB of files.
	Timeout time.Duration
	Out     io.Writer // for messages to the user
	// Release is the Helm release whose hook runs this. The zero value means that Helm does not run it.
	Release Release
}

// Release is a revision of a Helm release.
type Release struct {
	Name, Namespace, Revision string
}

// Names of the chart's objects.
const (
	controllerName = "shoal-controller"
	peerName       = "shoal-peer"
	peerContainer  = "peer"
	issuerVolume   = "issuer"
)

// pollInterval is how often Pods are listed.
const pollInterval = time.Second

// Run removes Shoal from a cluster. It changes nothing while Pods have mounted models. Nodes that do not answer are not
// an error: a message says how to restore them later.
func Run(ctx context.Context, cfg Config) error {
	if cfg.Timeout <= 0 {
		cfg.Timeout = 2 * time.Minute
	}
	var report strings.Builder
	cfg.Out = io.MultiWriter(cfg.Out, &report)
	if err := cfg.run(ctx); err != nil || cfg.Release.Name == "" {
		return err
	}
	if err := cfg.endJobWithSidecar(ctx, report.String()); err != nil {
		cfg.printf("A sidecar may keep this Job from ending (%v). If Helm waits in vain, run helm uninstall with --no-hooks.", err)
	}
	return nil
}

func (cfg *Config) run(ctx context.Context) error {
	if err := cfg.checkNoPodUsesModels(ctx); err != nil {
		return err
	}
	stopped, err := cfg.stopController(ctx)
	if err != nil {
		return fmt.Errorf("stop the controller: %w", err)
	}
	if stopped == nil || !slices.Contains(stopped.Args, "--hub=false") || hasFlag(stopped, "--by-name-registry=") {
		if err := cfg.release(ctx, cfg.Distributions, distributions()); err != nil {
			return err
		}
	}
	if stopped == nil || hasFlag(stopped, "--tracker=") {
		if err := cfg.release(ctx, cfg.Replicas, replicas()); err != nil {
			return err
		}
	}
	if err := cfg.stopRegistry(ctx); err != nil {
		return fmt.Errorf("stop the built-in registry: %w", err)
	}
	if err := cfg.restoreNodes(ctx); err != nil {
		return fmt.Errorf("restore the nodes: %w", err)
	}
	if stopped != nil {
		cfg.printf("What the controller wrote into the namespace %s stays, such as its certificate authority in Secret shoal-ca: delete the namespace to remove it.", cfg.Namespace)
	}
	if cfg.CRDsStay {
		cfg.printf("Shoal's CustomResourceDefinitions stay, and with them all ModelDistributions, ModelReplicas and volumes.")
	}
	return nil
}

func hasFlag(c *corev1.Container, prefix string) bool {
	return slices.ContainsFunc(c.Args, func(a string) bool { return strings.HasPrefix(a, prefix) })
}

func (cfg *Config) printf(format string, args ...any) { fmt.Fprintf(cfg.Out, format+"\n", args...) }

// stopController stops the controller, which would otherwise restore what is removed here. It returns the container of
// the controller, nil if there is none.
func (cfg *Config) stopController(ctx context.Context) (*corev1.Container, error) {
	deployments := cfg.Kube.AppsV1().Deployments(cfg.Namespace)
	d, err := deployments.Patch(ctx, controllerName, types.StrategicMergePatchType, []byte(`{"spec":{"replicas":0}}`), metav1.PatchOptions{})
	if apierrors.IsNotFound(err) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	left, err := cfg.waitUntilNone(ctx, func() (int, error) {
		pods, err := cfg.pods(ctx, d.Spec.Selector)
		return len(pods), err
	})
	if err != nil {
		return nil, err
	}
	if left > 0 {
		cfg.printf("The controller's Pod has not ended, probably because its node is down. That does not matter unless the node comes back now.")
	} else {
		cfg.printf("The controller has ended.")
	}
	return findContainer(d.Spec.Template.Spec.Containers, "controller"), nil
}

// release marks the status of all objects of a kind, and removes the controller's finalizer. Otherwise they could never
// be deleted, because the controller is gone. The finalizers of Kubernetes still protect volumes that Pods use.
func (cfg *Config) release(ctx context.Context, objects dynamic.NamespaceableResourceInterface, k objectKind) error {
	kind, finalizer := k.plural, k.finalizer
	var page string
	var released int
	for {
		list, err := objects.List(ctx, metav1.ListOptions{Limit: 500, Continue: page})
		if apierrors.IsNotFound(err) {
			return nil // the CRD is not installed
		} else if err != nil {
			return fmt.Errorf("remove the finalizer of %s: %w", kind, err)
		}
		for i := range list.Items {
			o := &list.Items[i]
			of := dynamic.ResourceInterface(objects)
			if o.GetNamespace() != "" {
				of = objects.Namespace(o.GetNamespace())
			}
			if err := markUninstalled(ctx, of, o, k); err != nil { // not a reason to keep Shoal
				cfg.printf("The status of %s %s is outdated: %v", o.GetKind(), o.GetName(), err)
			}
			if !slices.Contains(o.GetFinalizers(), finalizer) {
				continue
			}
			if err := removeFinalizer(ctx, of, o.GetName(), finalizer); err != nil {
				return fmt.Errorf("remove the finalizer of %s: %w", kind, err)
			}
			released++
		}
		if page = list.GetContinue(); page == "" {
			break
		}
	}
	if released > 0 {
		cfg.printf("%s can be deleted without the controller now (%d had its finalizer).", kind, released)
	}
	return nil
}

func removeFinalizer(ctx context.Context, objects dynamic.ResourceInterface, name, finalizer string) error {
	err := retry.RetryOnConflict(retry.DefaultRetry, func() error {
		o, err := objects.Get(ctx, name, metav1.GetOptions{})
		if err != nil {
			return err
		}
		left := slices.DeleteFunc(o.GetFinalizers(), func(f string) bool { return f == finalizer })
		patch, err := json.Marshal(map[string]any{"metadata": map[string]any{"resourceVersion": o.GetResourceVersion(), "finalizers": left}})
		if err != nil {
			return err
		}
		_, err = objects.Patch(ctx, name, types.MergePatchType, patch, metav1.PatchOptions{})
		return err
	})
	if apierrors.IsNotFound(err) {
		return nil
	}
	return err
}

// pods returns the Pods in Shoal's namespace that a selector matches.
func (cfg *Config) pods(ctx context.Context, selector *metav1.LabelSelector) ([]corev1.Pod, error) {
	list, err := cfg.Kube.CoreV1().Pods(cfg.Namespace).List(ctx, metav1.ListOptions{LabelSelector: metav1.FormatLabelSelector(selector)})
	if err != nil {
		return nil, err
	}
	return list.Items, nil
}

// waitUntilNone calls count until it returns 0, or until the result has not changed for Timeout. It returns the last
// result.
func (cfg *Config) waitUntilNone(ctx context.Context, count func() (int, error)) (left int, err error) {
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	var since time.Time
	for {
		now, err := count()
		if err != nil || now == 0 {
			return now, err
		}
		if since.IsZero() || now != left {
			left, since = now, time.Now()
		}
		if time.Since(since) > cfg.Timeout {
			return left, nil
		}
		select {
		case <-ctx.Done():
			return left, ctx.Err()
		case <-tick.C:
		}
	}
}

func findContainer(all []corev1.Container, name string) *corev1.Container {
	if i := slices.IndexFunc(all, func(c corev1.Container) bool { return c.Name == name }); i >= 0 {
		return &all[i]
	}
	return nil
}
