// Package lostmirror replaces a mirror whose node is lost. `shoal controller` runs it.
//
// Kubernetes replaces the Pod of a StatefulSet only after the kubelet has confirmed its end, which a dead node never
// does. The rule protects data that two Pods must not write at the same time. A mirror holds only copies, so a second
// one does no harm, and its volume can be given up.
//
// The package reads and deletes only the Pods that it is given and their claims, so RBAC can list them by name.
package lostmirror

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/events"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/manager"

	"github.com/shoal-project/shoal/internal/kube"
	"github.com/shoal-project/shoal/internal/retry"
)

const (
	// checkInterval is how often each mirror is checked, with two small requests. Kubernetes itself needs 40 to 50 s to
	// notice a dead node.
	checkInterval = 3 * time.Second
	// checkTimeout limits the requests of one check.
	checkTimeout = 15 * time.Second
)

// Config says which mirrors are replaced.
type Config struct {
	// Pods are the names of the mirrors' Pods in Namespace. Without any, nothing runs.
	Namespace string
	Pods      []string
	// Log may be nil.
	Log *slog.Logger
}

type replacer struct {
	cfg    Config
	reader client.Reader // without a cache, which would need the right to list
	writer client.Writer
	events events.EventRecorder
}

// Add adds the replacement of lost mirrors to a manager.
func Add(mgr manager.Manager, cfg Config) error {
	if len(cfg.Pods) == 0 {
		return nil
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	return mgr.Add(&replacer{cfg: cfg, reader: mgr.GetAPIReader(), writer: mgr.GetClient(), events: mgr.GetEventRecorder("shoal-controller")})
}

// NeedLeaderElection implements manager.LeaderElectionRunnable. The leader may have been on the lost node, and its
// lease lasts another 15 s. Two controllers do no harm, because each deletion names the UID of its object.
func (r *replacer) NeedLeaderElection() bool { return false }

// Start implements manager.Runnable.
func (r *replacer) Start(ctx context.Context) error {
	failing := map[string]bool{}
	for {
		for _, name := range r.cfg.Pods {
			err := r.checkMirror(ctx, name)
			if err != nil && !failing[name] && ctx.Err() == nil {
				r.cfg.Log.Error("a mirror cannot be replaced if its node is lost", "pod", name, "error", err)
			}
			failing[name] = err != nil
		}
		if !retry.SleepAbout(ctx, checkInterval) {
			return nil
		}
	}
}

// checkMirror replaces one mirror if that is necessary.
func (r *replacer) checkMirror(ctx context.Context, name string) error {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	m, err := r.observe(ctx, name)
	if err != nil || m.pod == nil {
		return err
	}
	todo := plan(m, time.Now())
	if todo.why == "" {
		return nil
	}
	// The claim goes first. Otherwise the next Pod would use it, and wait for a volume that the lost node has.
	if todo.deleteClaim {
		if err := kube.Delete(ctx, r.writer, m.claim); err != nil {
			return fmt.Errorf("delete the claim %s: %w", m.claim.Name, err)
		}
	}
	if err := kube.Delete(ctx, r.writer, m.pod, client.GracePeriodSeconds(0)); err != nil {
		return fmt.Errorf("delete the Pod: %w", err)
	}
	r.cfg.Log.Warn("a mirror is replaced", "pod", name, "reason", todo.why)
	r.events.Eventf(m.pod, nil, corev1.EventTypeWarning, "MirrorReplaced", "Delete", "The mirror is replaced, because %s", todo.why)
	return nil
}

// observe reads the objects of a mirror. It reads the claim only if the mirror does not run on a ready node.
func (r *replacer) observe(ctx context.Context, name string) (m mirror, err error) {
	if m.pod, err = kube.Get[corev1.Pod](ctx, r.reader, r.cfg.Namespace, name); err != nil || m.pod == nil {
		return m, err
	}
	if node := m.pod.Spec.NodeName; node != "" {
		if m.node, err = kube.Get[corev1.Node](ctx, r.reader, "", node); err != nil || kube.NodeIsReady(m.node) {
			return m, err
		}
	}
	if claim := claimName(m.pod); claim != "" {
		m.claim, err = kube.Get[corev1.PersistentVolumeClaim](ctx, r.reader, r.cfg.Namespace, claim)
	}
	return m, err
}
