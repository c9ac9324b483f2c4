package hub

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"time"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/clusters"
	"github.com/shoal-project/shoal/controller/packing"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/prefetch"
)

// This file tells clusters about finished layers, so that their mirrors and nodes read these while the rest of the image
// is on its way (ADR 37).

// An announcement is renewed after announcementRenewal while layers arrive, and ends after announcementLife.
const announcementRenewal, announcementLife = time.Minute, 5 * time.Minute

// maxAnnouncedTries is after how many failures in a row nothing is announced any more. Otherwise, a packing that always
// fails would keep its layers in all caches, and ask for a node with each try.
const maxAnnouncedTries = 3

// wantsEarlyLayers reports whether nodes will need the model as soon as it is complete. Otherwise, none may ever ask for
// it, so the mirror does not read it either.
func wantsEarlyLayers(spec *v1alpha1.ModelDistributionSpec, o observed) bool {
	return spec.Targets.Clusters != nil && (spec.Targets.Clusters.PreloadConfig != nil || o.isForPods)
}

// planAnnouncements returns the clusters that wait for the image, each with the registry from which it will pull.
func planAnnouncements(spec *v1alpha1.ModelDistributionSpec, o observed, todo actions) (tasks []clusterTask) {
	if spec.Paused || !wantsEarlyLayers(spec, o) {
		return nil
	}
	for _, c := range o.clusters {
		if !c.chosen || c.unreachable != nil || c.hasReplica || slices.ContainsFunc(todo.applyReplicas, isFor(c.name)) {
			continue
		}
		i := o.registryFor(c, todo.pack)
		if i < 0 || !o.canPullFrom(o.locations[i]) {
			continue
		}
		// Total is known when the source is listed, and its size is allowed. From then on, Pods can get nodes.
		if p := o.arrivingIn(i, todo.pack); p.Layers != "" || o.isForPods && p.Total > 0 || o.hasFailed(i) {
			tasks = append(tasks, clusterTask{c.name, i})
		}
	}
	return tasks
}

// registryFor returns the registry from which a cluster will pull a model that is packed into the registry pack.
func (o observed) registryFor(c observedCluster, pack int) int {
	if i := slices.IndexFunc(o.locations, func(l registries.Location) bool { return l.InRegion(c.region) }); i >= 0 {
		return i
	}
	return pack
}

// hasFailed reports whether the last try to bring the image to registry i has failed, and none is announced now.
func (o observed) hasFailed(i int) bool {
	op := o.registries[i].copy
	if o.packed == "" {
		op = o.packing
	}
	return op.Err != nil && (!op.Running || op.Tries >= maxAnnouncedTries)
}

// isFor returns a function that reports whether a task is for a cluster.
func isFor(cluster string) func(clusterTask) bool {
	return func(t clusterTask) bool { return t.cluster == cluster }
}

// arrivingIn returns the progress of the operation that sends layers to registry i. It is empty if none runs.
func (o observed) arrivingIn(i, pack int) packing.Progress {
	switch r := o.registries[i]; {
	case i == pack && o.packing.Running:
		return o.packing.Progress
	case r.copy.Running:
		return r.copy.Progress
	case r.ahead.Running:
		return packing.Progress{Layers: r.ahead.Progress.Layers, Table: r.ahead.Progress.Table, Total: o.packing.Progress.Total}
	}
	return packing.Progress{}
}

// startAnnouncing uses the operation that later writes the pull Secret, so that the two never run together. An error
// appears in no status, because the mirror reads the layers later.
func (h *reconciler) startAnnouncing(md *v1alpha1.ModelDistribution, o observed, task clusterTask, pack int) {
	l, progress := o.locations[task.registry], o.arrivingIn(task.registry, pack)
	spec := h.desiredReplica(md, o, l).Spec
	if spec.PullSecretOnlyForImages {
		spec.PullSecret = ""
	}
	a := clusters.Announcement{
		Replica: replicaName(md), Repository: l.Host + "/" + l.Repository, Bytes: cmp.Or(progress.Total, md.Status.Bytes),
		PullSecret: spec.PullSecret, ACRInstance: spec.ACRInstance, ECRRole: spec.ECRRole,
		Expires: o.now.Truncate(announcementRenewal).Add(announcementLife),
		Table:   progress.Table, Preload: spec.PreloadConfig, Namespaces: spec.Namespaces,
	}
	if o.isForPods {
		a.ClaimName = spec.ClaimName
	}
	for _, layer := range progress.FinishedLayers() {
		a.Layers = append(a.Layers, prefetch.Layer{Digest: layer.Digest, Size: layer.Size})
	}
	key := operationKey{md.UID, task.cluster}
	if o.hasFailed(task.registry) {
		if told := h.logins.state(key); !told.Running && !told.Succeeded && told.Err == nil {
			return
		}
		a = clusters.Announcement{Replica: a.Replica, Repository: a.Repository} // it has expired
	}
	input, _ := json.Marshal(a) // cannot fail
	h.logins.ensureStarted(key, string(input), func(ctx context.Context, _ func(packing.Progress)) (any, error) {
		var config []byte
		var err error
		if l.PullSecret != "" {
			config, err = h.packer.Registries.PullConfig(ctx, md.Namespace, l)
		}
		if err == nil {
			err = h.clusters.Announce(ctx, task.cluster, pullSecretName(md), a, config)
		}
		if err != nil && ctx.Err() == nil {
			h.cfg.Log.Info("a cluster does not hear of finished layers", "model", a.Replica, "cluster", task.cluster, "error", err)
		}
		return nil, nil //nolint:nilnil // see above
	})
}
