package cluster

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
)

// Snapshot has the objects of an API server, as etcd stores them. Starting a server with them is
// much cheaper than installing them again.
type Snapshot []record

// record is a key and its value in the JSON API of etcd.
type record struct {
	Key   []byte `json:"key"`
	Value []byte `json:"value,omitempty"`
}

// ownKeys are the prefixes of the objects that each control plane has to create for itself.
var ownKeys = []string{
	"/registry/namespaces/kube-system",  // its UID identifies the cluster
	"/registry/configmaps/kube-system/", // one has the certificate authority
	"/registry/leases/kube-system/",
	"/registry/masterleases/",
	"/registry/peerserverleases/",
}

// Snapshot returns the objects that the API server has now, without the identity of the cluster.
func (c *ControlPlane) Snapshot(ctx context.Context) (Snapshot, error) {
	everything := map[string][]byte{"key": []byte("/registry/"), "range_end": []byte("/registry0")}
	var answer struct{ KVs Snapshot }
	if err := c.callEtcd(ctx, "range", everything, &answer); err != nil {
		return nil, err
	}
	return slices.DeleteFunc(answer.KVs, func(r record) bool {
		return slices.ContainsFunc(ownKeys, func(prefix string) bool {
			return bytes.HasPrefix(r.Key, []byte(prefix))
		})
	}), nil
}

// startWith starts etcd, fills it with objects, and starts the API server.
func (c *ControlPlane) startWith(ctx context.Context, objects Snapshot) error {
	if err := c.Etcd.Start(ctx); err != nil {
		return err
	}
	err := poll(ctx, "etcd to take the snapshot", func(ctx context.Context) error {
		return c.writeRecords(ctx, objects)
	})
	if err != nil {
		return err
	}
	if err := c.APIServer.Start(ctx); err != nil {
		return err
	}
	return poll(ctx, "the namespace kube-system", c.createSystemNamespace)
}

// writeRecords deletes the records without a value, and puts the others.
func (c *ControlPlane) writeRecords(ctx context.Context, records []record) error {
	for batch := range slices.Chunk(records, 100) { // etcd takes up to 128 in a transaction
		var requests []map[string]record
		for _, r := range batch {
			method := "request_put"
			if r.Value == nil {
				method = "request_delete_range"
			}
			requests = append(requests, map[string]record{method: r})
		}
		if err := c.callEtcd(ctx, "txn", map[string]any{"success": requests}, new(struct{})); err != nil {
			return err
		}
	}
	return nil
}

// createSystemNamespace fails until the API server admits writes. With a snapshot, the server can
// be ready before it has compiled the admission policies and created this namespace.
func (c *ControlPlane) createSystemNamespace(ctx context.Context) error {
	client, err := kubernetes.NewForConfig(c.Config())
	if err != nil {
		return err
	}
	system := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: metav1.NamespaceSystem}}
	_, err = client.CoreV1().Namespaces().Create(ctx, system, metav1.CreateOptions{})
	if apierrors.IsAlreadyExists(err) {
		return nil
	}
	return err
}

// callEtcd calls a method of etcd's service KV.
func (c *ControlPlane) callEtcd(ctx context.Context, method string, request, answer any) error {
	body, err := json.Marshal(request)
	if err != nil {
		return err
	}
	url := c.etcd + "/v3/kv/" + method
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		return err
	}
	req.Close = true // tests look for leaked goroutines
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err = io.ReadAll(resp.Body)
	if err != nil {
		return err
	}
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s: %s", url, resp.Status, body)
	}
	return json.Unmarshal(body, answer)
}
