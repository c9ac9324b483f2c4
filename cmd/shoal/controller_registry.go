//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/pflag"
	"k8s.io/apimachinery/pkg/api/resource"
	ctrl "sigs.k8s.io/controller-runtime"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/cmd/shoal/internal/registrypod"
	"github.com/shoal-project/shoal/controller/authority"
	"github.com/shoal-project/shoal/controller/hub"
	"github.com/shoal-project/shoal/controller/packing"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/controller/sources"
	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/certs"
)

// builtInFlags tell the controller about the built-in registry.
type builtInFlags struct {
	address     string
	size, class string
	patience    time.Duration
}

func (f *builtInFlags) register(fl *pflag.FlagSet) {
	fl.StringVar(&f.address, "built-in-registry", "", "with --listen: address of shoal registry, https://HOST:PORT, for ModelDistributions that name no registry (default: there is none)")
	fl.StringVar(&f.size, "built-in-registry-size", "", "with --built-in-registry: give the StatefulSet "+builtin.Name+" a volume of this size, such as 100Gi, and replace its Pod when necessary")
	fl.StringVar(&f.class, "built-in-registry-class", "", "StorageClass of that volume (default: that of the cluster, else the disk of a node)")
	fl.DurationVar(&f.patience, "built-in-registry-patience", registrypod.DefaultPatience, "how long the registry waits for the node with its disk, if that is down or cordoned and all its models can be packed again")
}

// addBuiltIn returns the built-in registry, nil if there is none. It adds the care for its Pod to the manager.
func (f *controllerFlags) addBuiltIn(mgr ctrl.Manager, issuer *authority.Authority) (*hub.BuiltInRegistry, error) {
	if f.builtIn.address == "" {
		return nil, nil //nolint:nilnil // in hub.Config, nil means none
	}
	address, err := builtin.ParseAddress(f.builtIn.address)
	if err != nil {
		return nil, fmt.Errorf("--built-in-registry: %w", err)
	}
	if issuer == nil {
		return nil, errors.New("--built-in-registry needs --listen, because the registry checks logins there")
	}
	registry := &hub.BuiltInRegistry{
		Client: &builtin.Client{Dial: builtin.DialTo(address), TLS: f.ClientTLS(certs.Registry)}, Address: address,
		Namespace: f.namespace, Authorities: issuer.Trusted, Storage: func() builtin.Storage { return builtin.Storage{} },
	}
	if len(f.mirrorPods) > 0 {
		registry.Cluster = f.cluster
	}
	if f.builtIn.size == "" {
		return registry, nil
	}
	size, err := resource.ParseQuantity(f.builtIn.size)
	if err != nil || size.Sign() <= 0 {
		return nil, fmt.Errorf("--built-in-registry-size %s: want a size, such as 100Gi", f.builtIn.size)
	}
	if f.builtIn.patience <= 0 {
		return nil, fmt.Errorf("--built-in-registry-patience %s: want a time above zero, such as 10m", f.builtIn.patience)
	}
	pod, err := registrypod.Add(mgr, registrypod.Config{
		Namespace: f.namespace, Size: size, Class: f.builtIn.class, HasPeers: f.tracker != "",
		Patience: f.builtIn.patience, Images: registry.Client.Images, CheckSource: f.sourceChecker(mgr), Log: f.Log,
	})
	registry.Storage = pod.Storage
	return registry, err
}

// sourceChecker returns a registrypod.Config.CheckSource, which reads sources as the hub does.
func (f *controllerFlags) sourceChecker(mgr ctrl.Manager) func(context.Context, *v1alpha1.ModelDistribution) error {
	return func(ctx context.Context, md *v1alpha1.ModelDistribution) error {
		reach, err := parseReach(f.reach)
		if err != nil {
			return err
		}
		client := registries.NewClient(registries.SecretsOf(mgr.GetAPIReader()), reach)
		defer client.Close()
		client.Roles = f.roles
		packer := packing.Packer{Registries: client, OpenSource: sources.Opener{Reach: reach}.Open, Log: f.Log}
		return packer.CheckSource(ctx, md)
	}
}
