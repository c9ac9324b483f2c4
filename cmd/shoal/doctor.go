package main

import (
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/client-go/kubernetes"

	"github.com/shoal-project/shoal/cmd/shoal/internal/cli"
	"github.com/shoal-project/shoal/cmd/shoal/internal/distribution"
	"github.com/shoal-project/shoal/cmd/shoal/internal/doctor"
	"github.com/shoal-project/shoal/internal/kube/extrameta"
	"github.com/shoal-project/shoal/internal/kube/nodeview"
	"github.com/shoal-project/shoal/internal/text/userinput"
	"github.com/shoal-project/shoal/internal/text/words"
)

type doctorFlags struct {
	kube               viewFlags
	values, registries []string
	modelSize          string
	probe, json        bool
	probeNodes         int
}

func doctorCommand() *cobra.Command {
	var f doctorFlags
	cmd := &cobra.Command{
		Use:   "doctor",
		Short: "Check a cluster before or after the installation, and name the fixes",
		Long: `Check a cluster, and name the fix for each problem: Shoal's Pods and versions, certificates, containerd's configuration, the
ports between nodes, disks, registries, and the kinds of volume and steering. It also names the wide rights that nothing
uses, with the Helm values that drop them. That is advice, and does not change the exit code.

After the installation, the command reads what the nodes report, on a hub also those of its members. It changes nothing.

Before the installation, only a Pod can see a node's files and ports. With --probe, the command starts one with Shoal's
image on some nodes of each kind, and deletes them afterwards. They run as root in the node's network, read its files,
and write to a temporary file for two seconds. Give the values with which you will install the chart.

The exit code is 1 if there is a warning or an error.`,
		Example: `  shoal doctor --probe --values charts/shoal/platforms/k3s.yaml --model-size 140GiB --registry registry.example.com
  shoal doctor`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return f.run(cmd) },
	}
	f.kube.register(cmd)
	fl := cmd.Flags()
	fl.Lookup("namespace").Usage = "check only the ModelDistributions of this namespace (default: all that you may read)"
	fl.Lookup("shoal-namespace").Usage = "namespace in which Shoal is or will be installed"
	fl.StringVar(&f.modelSize, "model-size", "", "size of a model that should fit on each node, such as 140GiB")
	fl.BoolVar(&f.probe, "probe", false, "before the installation: start Pods that check the nodes")
	fl.IntVar(&f.probeNodes, "probe-nodes", 16, "with --probe: on how many nodes at most, up to 100")
	fl.StringArrayVarP(&f.values, "values", "f", nil, "before the installation: file with values of the Helm chart; - reads stdin (repeatable)")
	fl.StringArrayVar(&f.registries, "registry", nil, "with --probe: registry that the nodes should reach, HOST or http(s)://HOST[:PORT] (repeatable)")
	fl.BoolVar(&f.json, "json", false, "print one JSON object")
	return cmd
}

func (f *doctorFlags) run(cmd *cobra.Command) error {
	cfg, err := f.config(cmd)
	if err != nil {
		return err
	}
	if err := f.connect(cmd, &cfg); err != nil {
		return err
	}
	report, err := doctor.Run(cmd.Context(), cfg)
	if err != nil {
		return err
	}
	if report.Installed && (f.probe || len(f.values) > 0) {
		fmt.Fprintln(cmd.ErrOrStderr(), "Shoal is installed, so its nodes report themselves: --probe, --registry and --values are not used.")
	}
	if err := report.Print(cmd.OutOrStdout(), f.json); err != nil {
		return err
	}
	if n := report.Count(doctor.Warning, doctor.Error); n > 0 {
		return errors.New(words.Count(n, "problem", "problems"))
	}
	return nil
}

func (f *doctorFlags) config(cmd *cobra.Command) (cfg doctor.Config, err error) {
	cfg = doctor.Config{Namespace: f.kube.shoalNamespace, Version: cli.ThisRelease().Version, Progress: cmd.ErrOrStderr()}
	switch {
	case f.probeNodes < 1 || f.probeNodes > 100:
		return cfg, errors.New("--probe-nodes: want 1 to 100")
	case f.probe:
		cfg.ProbeNodes = f.probeNodes
	case len(f.registries) > 0:
		return cfg, errors.New("--registry needs --probe, because the nodes have to reach the registry")
	}
	if f.modelSize != "" {
		if cfg.ModelSize, err = userinput.ParseSize(f.modelSize); err != nil {
			return cfg, fmt.Errorf("--model-size: %w", err)
		}
	}
	for _, registry := range f.registries {
		address, err := doctor.RegistryAddress(registry)
		if err != nil {
			return cfg, fmt.Errorf("--registry: %w", err)
		}
		cfg.Registries = append(cfg.Registries, address)
	}
	cfg.Values, err = doctor.ReadValues(f.values, cmd.InOrStdin())
	return cfg, err
}

func (f *doctorFlags) connect(cmd *cobra.Command, cfg *doctor.Config) error {
	config, namespace, err := f.kube.load(cmd.ErrOrStderr())
	if err != nil {
		return err
	}
	// The probes need many small requests. A cluster that hangs must not keep the other findings back.
	config.QPS, config.Burst, config.Timeout = 50, 100, 30*time.Second
	// Its Pods and dry runs have to meet the cluster's policies, as Shoal's own objects do.
	config.Wrap(extrameta.Config{All: extrameta.Installed(cmd.Context(), config, cfg.Namespace)}.Wrap)
	config.Wrap(extrameta.Config{All: extrameta.Metadata{Labels: cfg.Values.CommonLabels, Annotations: cfg.Values.CommonAnnotations}}.Wrap)
	if cfg.Kube, err = kubernetes.NewForConfig(config); err != nil {
		return err
	}
	if cfg.Distributions, err = distribution.NewClient(config, namespace, f.kube.namespace != ""); err != nil {
		return err
	}
	cfg.Nodes, err = nodeview.NewClient(config, cfg.Namespace)
	return err
}
