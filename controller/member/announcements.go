package member

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/controller/clusters"
	"github.com/shoal-project/shoal/internal/prefetch"
)

// announced is what the hubs' announcements (clusters.Announcement) ask of the cluster.
type announced struct {
	// layers are for the mirrors. Their Room is the size of the whole model.
	layers []prefetch.Request
	// ended are Secrets that nothing needs any more.
	ended []*corev1.Secret
	// pending means that an announcement will end without an event.
	pending bool
}

// readAnnouncements reads the announcements in pull Secrets.
func (m *reconciler) readAnnouncements(ctx context.Context, replicas []shoalv1alpha1.ModelReplica, now time.Time) (all announced, err error) {
	var secrets corev1.SecretList
	if err := m.client.List(ctx, &secrets, client.InNamespace(m.cfg.Namespace)); err != nil {
		return all, err
	}
	for i := range secrets.Items {
		secret := &secrets.Items[i]
		raw, ok := secret.Data[clusters.AnnouncementKey]
		if !ok || slices.ContainsFunc(replicas, func(r shoalv1alpha1.ModelReplica) bool { return r.Spec.PullSecret == secret.Name }) {
			continue // the hub replaces the announcement
		}
		a, err := clusters.ParseAnnouncement(raw)
		if err != nil {
			m.cfg.Log.WarnContext(ctx, "deleting a Secret that a hub has written", "secret", secret.Name, "error", err)
		}
		if err != nil || now.After(a.Expires) || slices.ContainsFunc(replicas, func(r shoalv1alpha1.ModelReplica) bool { return r.Name == a.Replica }) {
			all.ended = append(all.ended, secret)
			continue
		}
		all.pending = true
		layers, err := m.requestsFor(ctx, a)
		if err != nil {
			return all, err
		}
		all.layers = append(all.layers, layers...)
	}
	return all, nil
}

// requestsFor returns nothing if the login is wrong. The ModelReplica will report that.
func (m *reconciler) requestsFor(ctx context.Context, a clusters.Announcement) (requests []prefetch.Request, err error) {
	login, secretErr, err := mirrorLogin(ctx, m.client, m.cfg.Namespace, &shoalv1alpha1.ModelReplica{
		Spec: shoalv1alpha1.ModelReplicaSpec{Reference: a.Repository, PullSecret: a.PullSecret, ACRInstance: a.ACRInstance, ECRRole: a.ECRRole},
	})
	if err != nil || secretErr != nil {
		return nil, err
	}
	r := prefetch.Request{Room: a.Bytes}
	r.Registry, r.Repository, _ = strings.Cut(a.Repository, "/")
	if login != nil {
		r.Login = prefetch.Login(*login)
	}
	for _, r.Layer = range a.Layers {
		requests = append(requests, r)
	}
	return requests, nil
}

// deleteEnded deletes Secrets, unless the hub has written them again meanwhile.
func (m *reconciler) deleteEnded(ctx context.Context, secrets []*corev1.Secret) (failed error) {
	for _, s := range secrets {
		err := m.client.Delete(ctx, s, client.Preconditions{UID: &s.UID, ResourceVersion: &s.ResourceVersion})
		failed = errors.Join(failed, m.retryConflict(client.IgnoreNotFound(err)))
	}
	return failed
}
