//go:build linux

package components

import (
	"errors"
	"fmt"

	"github.com/spf13/pflag"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/shoal-project/shoal/controller/clusters"
	"github.com/shoal-project/shoal/internal/kube"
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

// karmada returns nil for another engine.
func (f *engineFlags) karmada() (*clusters.KarmadaConfig, error) {
	if f.name != "karmada" {
		return nil, nil //nolint:nilnil // in controller.HubConfig, nil means direct connections
	}
	config, err := clientcmd.BuildConfigFromFlags("", f.kubeconfig)
	if err != nil {
		return nil, fmt.Errorf("--engine-kubeconfig: %w", err)
	}
	return &clusters.KarmadaConfig{REST: kube.FollowProxyRule(config), PolicyGroup: f.policyGroup}, nil
}
