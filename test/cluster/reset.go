package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"k8s.io/client-go/kubernetes"

	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// ErrNotReusable is the error of Reset for a control plane that has changed too much.
var ErrNotReusable = errors.New("the control plane cannot be used again")

// plainKinds are the kinds that Reset puts back, by their place in etcd, with the paths of their
// lists. Roles, policies, quotas and CRDs are not among them: they change how the API server treats
// requests, and nobody can tell when it has forgotten them.
var plainKinds = map[string]string{
	"configmaps":             "/api/v1/configmaps",
	"events":                 "/api/v1/events",
	"minions":                "/api/v1/nodes",
	"namespaces":             "/api/v1/namespaces",
	"persistentvolumeclaims": "/api/v1/persistentvolumeclaims",
	"persistentvolumes":      "/api/v1/persistentvolumes",
	"pods":                   "/api/v1/pods",
	"podtemplates":           "/api/v1/podtemplates",
	"secrets":                "/api/v1/secrets",
	"serviceaccounts":        "/api/v1/serviceaccounts",
	"csinodes":               "/apis/storage.k8s.io/v1/csinodes",
	"deployments":            "/apis/apps/v1/deployments",
	"jobs":                   "/apis/batch/v1/jobs",
	"leases":                 "/apis/coordination.k8s.io/v1/leases",

	"ack.alibabacloud.com/modeldistributions": "/apis/ack.alibabacloud.com/v1alpha1/modeldistributions",
	"shoal.dev/modeldeliveries":               "/apis/shoal.dev/v1alpha1/modeldeliveries",
	"shoal.dev/modelreplicas":                 "/apis/shoal.dev/v1alpha1/modelreplicas",
	"shoal.dev/retainedimages":                "/apis/shoal.dev/v1alpha1/retainedimages",
}

// Reset makes a control plane of StartControlPlane ready for another test. It stops the controllers,
// and gives the API server the objects of a Snapshot again, whatever finalizers say. All clients must
// have ended.
func (c *ControlPlane) Reset(ctx context.Context, to Snapshot) error {
	if c.APIServer.Pid() == 0 {
		return fmt.Errorf("%w: its API server has ended", ErrNotReusable)
	}
	if err := c.volumes.Kill(); err != nil {
		return err
	}
	c.Controllers = nil
	return poll(ctx, "the objects of the snapshot", func(ctx context.Context) error {
		c.resetAt = time.Now()
		now, err := c.Snapshot(ctx)
		if err != nil {
			return wait.Final(err)
		}
		changes := now.changesTo(to)
		if len(changes) == 0 {
			return nil
		}
		if err := c.undo(ctx, changes); err != nil {
			return wait.Final(err)
		}
		// Look again: the last request of a killed client may have been on its way.
		return fmt.Errorf("%s keeps changing", changes[0].Key)
	})
}

// changesTo returns the records that turn s into want. One without a value is to be deleted.
func (s Snapshot) changesTo(want Snapshot) (changes []record) {
	surplus := map[string][]byte{}
	for _, r := range s {
		surplus[string(r.Key)] = r.Value
	}
	for _, r := range want {
		if !bytes.Equal(surplus[string(r.Key)], r.Value) {
			changes = append(changes, r)
		}
		delete(surplus, string(r.Key))
	}
	for key := range surplus {
		changes = append(changes, record{Key: []byte(key)})
	}
	return changes
}

// undo writes changes to etcd, and waits until the caches of the API server have them.
func (c *ControlPlane) undo(ctx context.Context, changes []record) error {
	lists := map[string]bool{}
	for _, r := range changes {
		list := listOf(string(r.Key))
		if list == "" {
			return fmt.Errorf("%w: %s has changed", ErrNotReusable, r.Key)
		}
		lists[list] = true
	}
	if err := c.writeRecords(ctx, changes); err != nil {
		return err
	}
	client, err := kubernetes.NewForConfig(c.Config())
	if err != nil {
		return err
	}
	for list := range lists { // a list without a resourceVersion waits for the cache
		if err := client.RESTClient().Get().AbsPath(list).Do(ctx).Error(); err != nil {
			return err
		}
	}
	return nil
}

func listOf(key string) string {
	for place, list := range plainKinds {
		if strings.HasPrefix(key, "/registry/"+place+"/") {
			return list
		}
	}
	return ""
}
