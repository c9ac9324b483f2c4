package member

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/controller/clusters"
	"github.com/shoal-project/shoal/internal/prefetch"
	"github.com/shoal-project/shoal/tracker/wire"
)

// announced is what the hubs' announcements (clusters.Announcement) ask of the cluster.
type announced struct {
	// layers are for the mirrors. Their Room is the size of the whole model.
	layers []prefetch.Request
	// models are the announcements that have not ended, for nodes and Pods.
	models []announcedModel
	// ended are Secrets that nothing needs any more.
	ended []*corev1.Secret
	// pending means that an announcement will end without an event.
	pending bool
}

// readAnnouncements reads the announcements in pull Secrets.
func (m *reconciler) readAnnouncements(ctx context.Context, replicas []shoalv1alpha1.ModelReplica, now time.Time) (all announced, err error) {
	var secrets corev1.SecretList
	if err := m.client.List(ctx, &secrets, client.InNamespace(m.cfg.Namespace), client.UnsafeDisableDeepCopy); err != nil {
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
		model := announcedModel{Announcement: a, replica: announcedReplica(a)}
		var secretErr error
		if model.login, secretErr, err = mirrorLogin(ctx, m.client, m.cfg.Namespace, model.replica); err != nil {
			return all, err
		}
		if secretErr == nil { // the ModelReplica will report a wrong login
			all.models, all.layers = append(all.models, model), append(all.layers, model.requests()...)
		}
	}
	return all, nil
}

// announcedModel is a model that has no ModelReplica yet.
type announcedModel struct {
	clusters.Announcement
	replica *shoalv1alpha1.ModelReplica // what is known of it
	login   *wire.Login
}

func announcedReplica(a clusters.Announcement) *shoalv1alpha1.ModelReplica {
	return &shoalv1alpha1.ModelReplica{
		ObjectMeta: metav1.ObjectMeta{Name: a.Replica},
		Spec: shoalv1alpha1.ModelReplicaSpec{
			Reference: a.Repository, PullSecret: a.PullSecret, ACRInstance: a.ACRInstance, ECRRole: a.ECRRole,
			Namespaces: a.Namespaces, PreloadConfig: a.Preload,
		},
	}
}

func (a announcedModel) requests() (requests []prefetch.Request) {
	r := prefetch.Request{Room: a.Bytes}
	r.Registry, r.Repository, _ = strings.Cut(a.Repository, "/")
	if a.login != nil {
		r.Login = prefetch.Login(*a.login)
	}
	for _, r.Layer = range a.Layers {
		requests = append(requests, r)
	}
	return requests
}

// deleteEnded deletes Secrets, unless the hub has written them again meanwhile.
func (m *reconciler) deleteEnded(ctx context.Context, secrets []*corev1.Secret) (failed error) {
	for _, s := range secrets {
		err := m.client.Delete(ctx, s, client.Preconditions{UID: &s.UID, ResourceVersion: &s.ResourceVersion})
		failed = errors.Join(failed, m.retryConflict(client.IgnoreNotFound(err)))
	}
	return failed
}
