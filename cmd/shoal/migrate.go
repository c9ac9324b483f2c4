package main

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"
	"k8s.io/client-go/dynamic"

	"github.com/shoal-project/shoal/cmd/shoal/internal/cli"
	"github.com/shoal-project/shoal/cmd/shoal/internal/migrate"
)

const migrateHelp = `Print a ModelDistribution for the model of a Deployment or StatefulSet, and the workload as it mounts the model's claim.
The command changes nothing, and reads no Secret. Its notes on stderr say what has changed, and what it has not understood.

It rewrites only what is certain: the model argument of a server, an init container that only downloads, and the volume of --volume.
Otherwise it prints a proposal without the workload, names the cause, and fails.

If vLLM or SGLang loads one model from Hugging Face and nothing else, a note proposes the annotation shoal.dev/use. You can add that
line to the unchanged workload instead of applying the output.

With several --clusters, it also prints Karmada's policy for the workload, and the objects that the workload depends on. Apply
--part=model to the hub's cluster, and --part=workload to Karmada.`

type migrateFlags struct {
	kube       kubeFlags
	file, part string
	migrate.Options
}

func migrateCommand() *cobra.Command {
	var f migrateFlags
	cmd := &cobra.Command{
		Use:   "migrate [KIND/NAME]",
		Short: "Print what moves a workload's model to Shoal, and the workload to several clusters",
		Long:  migrateHelp,
		Example: `  shoal migrate deployment/vllm > vllm-with-shoal.yaml
  shoal migrate -f sglang.yaml --preload
  shoal migrate deployment/vllm --clusters hangzhou,beijing --part workload | kubectl --context karmada apply -f -`,
		Args: cli.Between(0, "KIND/NAME"),
		RunE: func(cmd *cobra.Command, args []string) error {
			f.Workload = cmp.Or(args...)
			return f.run(cmd)
		},
	}
	f.kube.register(cmd)
	fl := cmd.Flags()
	fl.StringVarP(&f.file, "filename", "f", "", "read the workload and the objects that it uses from this file, or from stdin with -, instead of the cluster")
	fl.StringVar(&f.part, "part", "all", "what to print: model, workload or all")
	fl.StringVar(&f.Object.ModelName, "model-name", "", "name of the model (default: the last part of its source)")
	fl.StringVar(&f.Object.Version, "version", "v1", "version of the model")
	fl.StringVar(&f.Object.Name, "name", "", "name of the ModelDistribution and its claim (default: MODELNAME-VERSION)")
	fl.StringSliceVar(&f.Object.Clusters, "clusters", nil, "clusters that get the model and the workload (default: all clusters get the model, and the workload stays)")
	fl.BoolVar(&f.Object.Preload, "preload", false, "bring the model to all nodes that match the workload's nodeSelector, before a Pod asks for it")
	fl.StringVar(&f.Object.Secret, "secret", "", "Secret with which the hub reads the source (default: the workload's, if it has the right keys)")
	fl.StringVar(&f.Source, "source", "", "where the model is, if the workload does not tell: hf://, modelscope://, oss:// or s3://")
	fl.StringVar(&f.Endpoint, "source-endpoint", "", "endpoint of the source, such as oss-cn-hangzhou.aliyuncs.com")
	fl.StringVar(&f.Volume, "volume", "", "volume of the Pod that has the model, as VOLUME or VOLUME/FOLDER, if the workload does not tell")
	fl.StringSliceVar(&f.RemoveInit, "remove-init", nil, "init containers to remove, although they may do more than download the model")
	fl.StringSliceVar(&f.Registries, "registry", nil, "registries that get the model, each as HOST/NAMESPACE (default: the built-in registry)")
	fl.StringVar(&f.PushSecret, "push-secret", "", "Secret with which the hub pushes to these registries")
	fl.StringVar(&f.PullSecret, "pull-secret", "", "Secret with which clusters pull from these registries")
	fl.StringVar(&f.PolicyGroup, "policy-group", "policy.karmada.io", "API group of the policy; ACK One has policy.one.alibabacloud.com")
	return cmd
}

func (f *migrateFlags) run(cmd *cobra.Command) error {
	if !slices.Contains([]string{"all", "model", "workload"}, f.part) {
		return fmt.Errorf("--part %q: want model, workload or all", f.part)
	}
	objects, err := f.open(cmd)
	if err != nil {
		return err
	}
	result, err := migrate.Run(cmd.Context(), objects, f.Options)
	for _, note := range result.Notes {
		fmt.Fprintln(cmd.ErrOrStderr(), "note:", note)
	}
	if err != nil {
		if f.part != "workload" {
			fmt.Fprintf(cmd.OutOrStdout(), "%s", result.Proposal)
		}
		return err
	}
	parts := map[string][][]byte{"model": result.Models, "workload": result.Workload, "all": slices.Concat(result.Models, result.Workload)}
	_, err = cmd.OutOrStdout().Write(migrate.Join(parts[f.part]))
	return err
}

// open returns the objects of the file or the cluster, and sets the default namespace.
func (f *migrateFlags) open(cmd *cobra.Command) (migrate.Objects, error) {
	if f.file == "" && f.Workload == "" {
		return nil, errors.New("name a workload, such as deployment/vllm, or give -f FILE")
	}
	config, namespace, err := f.kube.load(cmd.ErrOrStderr())
	if f.file != "" && errors.Is(err, errNoCluster) {
		namespace, err = cmp.Or(f.kube.namespace, "default"), nil
	}
	if err != nil {
		return nil, err
	}
	if f.Object.Namespace = namespace; f.file != "" {
		return migrate.InFile(f.file, cmd.InOrStdin(), f.kube.namespace)
	}
	client, err := dynamic.NewForConfig(config)
	return migrate.InCluster(client, namespace), err
}
