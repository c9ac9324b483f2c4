//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/pflag"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/clientcmd"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/manager"

	"github.com/shoal-project/shoal/controller/clusters"
)

// engineFlags say how a hub reaches its clusters.
type engineFlags struct {
	name, kubeconfig, policyGroup string
	deliveries                    bool
}

func (f *engineFlags) register(fl *pflag.FlagSet) {
	fl.StringVar(&f.name, "engine", "direct", "how the hub reaches its clusters: direct or karmada")
	fl.StringVar(&f.kubeconfig, "engine-kubeconfig", "", "with --engine=karmada: kubeconfig of Karmada's API server")
	fl.StringVar(&f.policyGroup, "engine-policy-group", "", "with --engine=karmada: API group of its policies (default: policy.karmada.io)")
	fl.BoolVar(&f.deliveries, "deliveries", false, "with --tracker: carry out the ModelDeliveries that a fleet engine brings to this cluster")
}

func (f *engineFlags) check() error {
	switch {
	case f.name != "direct" && f.name != "karmada":
		return fmt.Errorf("--engine=%s is not an engine: give direct or karmada", f.name)
	case f.name == "karmada" && f.kubeconfig == "":
		return errors.New("--engine=karmada needs --engine-kubeconfig")
	case f.name == "direct" && f.kubeconfig+f.policyGroup != "":
		return errors.New("--engine-kubeconfig and --engine-policy-group need --engine=karmada")
	}
	return nil
}

// newInventory returns the inventory of the fleet's clusters, and adds it to the manager, which runs it.
func (f *controllerFlags) newInventory(ctx context.Context, mgr ctrl.Manager) (*clusters.Inventory, error) {
	cfg := clusters.Config{REST: mgr.GetConfig(), ID: f.hubID, Namespace: f.namespace, Log: f.Log}
	if cfg.ID == "" {
		var system corev1.Namespace // its UID identifies the cluster
		if err := mgr.GetAPIReader().Get(ctx, types.NamespacedName{Name: metav1.NamespaceSystem}, &system); err != nil {
			return nil, fmt.Errorf("read the identity of the hub's cluster: %w", err)
		}
		cfg.ID = string(system.UID)
	}
	if f.cluster != "" && f.tracker != "" { // without a member, nobody would process ModelReplicas here
		cfg.Hub = &clusters.Cluster{Name: f.cluster, Region: f.region}
	}
	if f.engine.name == "karmada" {
		config, err := clientcmd.BuildConfigFromFlags("", f.engine.kubeconfig)
		if err != nil {
			return nil, fmt.Errorf("--engine-kubeconfig: %w", err)
		}
		cfg.Karmada = &clusters.KarmadaConfig{REST: config, PolicyGroup: f.engine.policyGroup}
	}
	inventory, err := clusters.New(cfg)
	if err != nil {
		return nil, err
	}
	return inventory, mgr.Add(manager.RunnableFunc(inventory.Run))
}
