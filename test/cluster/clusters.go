package cluster

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"golang.org/x/sync/errgroup"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
)

// Cluster is a control plane and its nodes.
type Cluster struct {
	*ControlPlane

	Name  string
	Nodes []*Node

	world  *World
	host   *host // of the control plane
	number int

	options                Options
	kubernetes, containerd suite
}

// startPatience limits the time in which a cluster must become ready.
const startPatience = 3 * time.Minute

// The IP addresses have room for maxClusters clusters with maxNodes nodes each.
const (
	maxClusters = 99
	maxNodes    = 200
)

// AddCluster starts a cluster. It returns when the nodes are ready, and Pods can be created in the namespace default.
func (w *World) AddCluster(ctx context.Context, name string, nodes int) (*Cluster, error) {
	return w.AddClusterWith(ctx, name, nodes, Options{})
}

// AddClusterWith is like AddCluster, with options.
func (w *World) AddClusterWith(ctx context.Context, name string, nodes int, o Options) (*Cluster, error) {
	if len(w.Clusters) >= maxClusters || nodes > maxNodes {
		return nil, fmt.Errorf("cluster %s: a world has at most %d clusters of %d nodes", name, maxClusters, maxNodes)
	}
	ctx, cancel := context.WithTimeout(ctx, startPatience)
	defer cancel()
	c := &Cluster{Name: name, world: w, number: len(w.Clusters) + 1, options: o}
	var err error
	if c.kubernetes, err = w.findSuite(ctx, o.Kubernetes, "kubelet"); err != nil {
		return nil, fmt.Errorf("cluster %s: %w", name, err)
	}
	if c.containerd, err = w.findSuite(ctx, o.Containerd, "containerd"); err != nil {
		return nil, fmt.Errorf("cluster %s: %w", name, err)
	}
	w.Clusters = append(w.Clusters, c)
	if err := c.startControlPlane(ctx, nodes); err != nil {
		return nil, fmt.Errorf("cluster %s: %w", name, err)
	}
	w.cfg.Log("%s: the API server is ready", name)
	if err := c.startNodes(ctx, nodes); err != nil {
		return nil, fmt.Errorf("cluster %s: %w", name, err)
	}
	return c, nil
}

func (c *Cluster) startControlPlane(ctx context.Context, nodes int) error {
	var err error
	if c.host, err = c.world.newHost(ctx, c.Name); err != nil {
		return err
	}
	if err := c.host.cable(ctx, c.world.cfg.Slot.hostIP(c.number, 1)); err != nil {
		return err
	}
	if c.options.IPv6 {
		if err := errors.Join(c.world.connectIPv6(ctx), c.host.cableIPv6(ctx)); err != nil {
			return err
		}
	}
	p := plan{
		tools: c.world.cfg.Tools, kubernetes: c.kubernetes, options: c.options,
		dir: filepath.Join(c.world.cfg.Dir, c.Name), ip: c.options.address(c.host.ip), bind: "0.0.0.0",
		etcd: 2379, etcdPeer: 2380, port: 443, scheduler: true, hasNodes: nodes > 0,
		group: c.host.group(), inside: c.host.inside,
	}
	if c.ControlPlane, err = newControlPlane(p); err != nil {
		return err
	}
	return c.start(ctx)
}

func (c *Cluster) startNodes(ctx context.Context, nodes int) error {
	for i := range nodes { // one after the other, because they change the same router and read the same image of pause
		n, err := c.newNode(ctx, fmt.Sprintf("%s-n%d", c.Name, i+1))
		if err != nil {
			return err
		}
		if err := n.start(ctx); err != nil {
			return err
		}
	}
	var all errgroup.Group
	for _, n := range c.Nodes {
		all.Go(func() error {
			if err := n.AwaitReady(ctx, true); err != nil {
				return fmt.Errorf("%w; its log %s ends with\n%s", err, n.Kubelet.Log, tail(n.Kubelet.Log))
			}
			c.world.cfg.Log("%s: %s is ready", c.Name, n.Name)
			return nil
		})
	}
	if nodes > 0 {
		all.Go(func() error { return c.awaitAccount(ctx) })
		all.Go(func() error { return c.startDNS(ctx) })
	}
	return all.Wait()
}

// AddNode adds a node to a cluster that has nodes, and returns when it is ready. It has the images from the start; each
// is a tar of an OCI layout. If a Node object has this name, the kubelet takes it over, with its labels and taints.
func (c *Cluster) AddNode(ctx context.Context, name string, images ...string) (*Node, error) {
	if len(c.Nodes) >= maxNodes {
		return nil, fmt.Errorf("node %s: a cluster has at most %d nodes", name, maxNodes)
	}
	ctx, cancel := context.WithTimeout(ctx, startPatience)
	defer cancel()
	n, err := c.newNode(ctx, name)
	if err == nil {
		err = n.start(ctx, images...)
	}
	if err != nil {
		return nil, fmt.Errorf("node %s: %w", name, err)
	}
	if err := n.AwaitReady(ctx, true); err != nil {
		return nil, fmt.Errorf("%w; its log %s ends with\n%s", err, n.Kubelet.Log, tail(n.Kubelet.Log))
	}
	c.world.cfg.Log("%s: %s is ready", c.Name, n.Name)
	return n, nil
}

// awaitAccount waits for the ServiceAccount default. Without it, the API server rejects Pods that name no other
// account.
func (c *Cluster) awaitAccount(ctx context.Context) error {
	client, err := c.Client()
	if err != nil {
		return err
	}
	return poll(ctx, "the service account default", func(ctx context.Context) error {
		_, err := client.CoreV1().ServiceAccounts("default").Get(ctx, "default", metav1.GetOptions{})
		return err
	})
}

// Client returns the administrator's client.
func (c *Cluster) Client() (kubernetes.Interface, error) { return kubernetes.NewForConfig(c.Config()) }
