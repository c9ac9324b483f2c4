package main

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	orasregistry "oras.land/oras-go/v2/registry"

	"github.com/shoal-project/shoal/cmd/shoal/internal/distribution"
	"github.com/shoal-project/shoal/cmd/shoal/internal/images"
	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/kube"
)

// kubeFlags choose a cluster and a namespace. They have the names and the meaning of kubectl's flags.
type kubeFlags struct {
	kubeconfig, context, namespace string
}

func (f *kubeFlags) register(cmd *cobra.Command) {
	f.registerCluster(cmd)
	cmd.Flags().StringVarP(&f.namespace, "namespace", "n", "", "namespace (default: that of the context, or default)")
}

func (f *kubeFlags) registerCluster(cmd *cobra.Command) {
	fl := cmd.Flags()
	fl.StringVar(&f.kubeconfig, "kubeconfig", "", "kubeconfig file (default: $KUBECONFIG, then ~/.kube/config, then the account of the Pod)")
	fl.StringVar(&f.context, "context", "", "context of the kubeconfig (default: the current context)")
}

// builtInFlags implements images.ClusterFlags. The name of an image says its namespace.
func builtInFlags(cmd *cobra.Command) images.LogInFunc {
	var kube kubeFlags
	kube.registerCluster(cmd)
	return func(ctx context.Context, image orasregistry.Reference) (*builtin.Client, func(), error) {
		client, err := kube.distributions(cmd.ErrOrStderr())
		if err != nil {
			return nil, nil, fmt.Errorf("%s is in a cluster's built-in registry: %w", image, err)
		}
		return client.ReadBuiltIn(ctx, image, cmd.ErrOrStderr())
	}
}

var errNoCluster = errors.New("no cluster is configured: give --kubeconfig FILE, or set KUBECONFIG")

func (f *kubeFlags) loader() clientcmd.ClientConfig {
	rules := clientcmd.NewDefaultClientConfigLoadingRules()
	rules.ExplicitPath = f.kubeconfig
	overrides := &clientcmd.ConfigOverrides{CurrentContext: f.context}
	overrides.Context.Namespace = f.namespace
	return clientcmd.NewNonInteractiveDeferredLoadingClientConfig(rules, overrides)
}

// load reads the kubeconfig. It does not connect to the cluster. The API server's warnings go to warnings.
func (f *kubeFlags) load(warnings io.Writer) (config *rest.Config, namespace string, err error) {
	loader := f.loader()
	config, err = loader.ClientConfig()
	if clientcmd.IsEmptyConfig(err) {
		return nil, "", errNoCluster
	} else if err != nil {
		return nil, "", err
	}
	config.WarningHandler = rest.NewWarningWriter(warnings, rest.WarningWriterOptions{Deduplicate: true})
	namespace, _, err = loader.Namespace()
	return kube.FollowProxyRule(config), namespace, err
}

// distributions returns a client for the ModelDistributions of the cluster.
func (f *kubeFlags) distributions(warnings io.Writer) (*distribution.Client, error) {
	config, namespace, err := f.load(warnings)
	if err != nil {
		return nil, err
	}
	return distribution.NewClient(config, namespace, f.namespace != "")
}
