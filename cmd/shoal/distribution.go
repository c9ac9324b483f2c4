package main

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/shoal-project/shoal/cmd/shoal/internal/cli"
	"github.com/shoal-project/shoal/cmd/shoal/internal/distribution"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
)

func applyCommand() *cobra.Command {
	var (
		kube    kubeFlags
		opts    distribution.ApplyOptions
		timeout time.Duration
	)
	cmd := &cobra.Command{
		Use:   "apply -f FILE",
		Short: "Create or change ModelDistributions, and wait for them",
		Long: `Create or change the ModelDistributions in FILE, which can contain several YAML documents or a List, in up to 16 MiB.

This is a server-side apply: fields that others have set, and that are not in FILE, stay as they are. If the API server
refuses one document, the others are applied nevertheless. You need the ClusterRole shoal-model-editor in the namespace.

With --wait, the command ends when all ModelDistributions are Ready. It fails if one of them has failed or is paused.`,
		Example: "  shoal apply -f examples/modeldistribution.yaml --wait --timeout 1h",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if timeout > 0 && !opts.Wait {
				return errors.New("--timeout limits --wait: give both, or neither")
			}
			client, err := kube.distributions(cmd.ErrOrStderr())
			if err != nil {
				return err
			}
			opts.Timeout, opts.Stdin, opts.Out, opts.Progress = timeout, cmd.InOrStdin(), cmd.OutOrStdout(), cmd.ErrOrStderr()
			return client.Apply(cmd.Context(), opts)
		},
	}
	kube.register(cmd)
	fl := cmd.Flags()
	fl.StringVarP(&opts.File, "file", "f", "", "file with ModelDistributions; - reads stdin")
	fl.BoolVar(&opts.DryRun, "dry-run", false, "let the API server check the file, but change nothing")
	fl.BoolVar(&opts.Force, "force-conflicts", false, "overwrite fields that others have set to other values")
	fl.BoolVar(&opts.Wait, "wait", false, "wait until all are Ready, or one has failed")
	fl.DurationVar(&timeout, "timeout", 0, "how long --wait waits (0: no limit)")
	fl.BoolVar(&opts.JSON, "json", false, "print one JSON object on the last line of stdout")
	_ = cmd.MarkFlagRequired("file") // fails only for a flag that does not exist
	cmd.MarkFlagsMutuallyExclusive("dry-run", "wait")
	return cmd
}

func planCommand() *cobra.Command {
	var (
		kube  kubeFlags
		opts  distribution.PlanOptions
		reach []string
	)
	cmd := &cobra.Command{
		Use:   "plan -f FILE",
		Short: "Show what applying ModelDistributions would transfer, and whether it fits",
		Long: `Show what would happen if you applied the ModelDistributions in FILE: how much is read from the source and sent to each
registry, how much earlier versions save, which clusters and nodes get the model, and whether it fits on these nodes.
It also shows how much leaves each region, and whether a hub in another region would save some of that.

The command asks the source and the registries, as the controller would, but from this machine. It needs permission to
read the Secrets that FILE names. It reads only headers and indexes, and changes nothing.

The exit code is 1 if something prevents the distribution.`,
		Example: "  shoal plan -f examples/modeldistribution.yaml",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			client, err := kube.distributions(cmd.ErrOrStderr())
			if err != nil {
				return err
			}
			if opts.Reach, err = cli.ParseReach(reach); err != nil {
				return err
			}
			opts.Stdin, opts.Out = cmd.InOrStdin(), cmd.OutOrStdout()
			return client.Plan(cmd.Context(), opts)
		},
	}
	kube.register(cmd)
	fl := cmd.Flags()
	fl.StringVarP(&opts.File, "file", "f", "", "file with ModelDistributions; - reads stdin")
	fl.BoolVar(&opts.Force, "force-conflicts", false, "plan for an apply with --force-conflicts")
	fl.StringArrayVar(&reach, "reach", nil, cli.ReachHelp)
	fl.StringVar(&opts.ShoalNamespace, "shoal-namespace", "shoal-system", "namespace of Shoal, which has the regions of the hub and its clusters")
	fl.StringVar(&opts.HubRegion, "hub-region", "", "plan for a hub in this region (default: the hub's Helm value cluster.region)")
	fl.BoolVar(&opts.JSON, "json", false, "print one JSON object")
	_ = cmd.MarkFlagRequired("file") // fails only for a flag that does not exist
	return cmd
}

func statusCommand() *cobra.Command {
	var (
		kube  viewFlags
		opts  distribution.StatusOptions
		nodes bool
	)
	cmd := &cobra.Command{
		Use:   "status [NAME | SOURCE | node/NAME]",
		Short: "Show models with their Pods and nodes, or what nodes have",
		Long: `Show one line for each ModelDistribution: its phase, size, Pods, nodes and last use. With NAME, show everything about
one: how much of it is packed, which registries have it, how many nodes of each cluster have it, and all problems.
SOURCE is a model as the annotation writes it, such as hf://Qwen/Qwen3-8B. Of a model that a hub or another namespace
manages, the command shows only the claim.

Without NAME, it also lists the images of deleted models that the built-in registry retains.

With --nodes, list all nodes with their models and free space. With NAME, list each node that has the model or should
have it, with the progress of its transfer. node/NAME shows the models of one node.

Pods and nodes need the ClusterRole shoal-viewer. For the rest, the role view in the namespace is enough. A figure that
is not known is shown as ?, and a lower bound as >=3.

With --watch, the command shows only the progress, and continues until ^C, or until NAME is deleted. A terminal shows
the whole page again after each change; otherwise only changed lines are printed.`,
		Example: `  shoal status -A
  shoal status hf://Qwen/Qwen3-8B --watch
  shoal status qwen3-8b-v1 --nodes
  shoal status node/gpu-7`,
		Args: cli.Between(0, "NAME"),
		RunE: func(cmd *cobra.Command, args []string) error {
			what, err := parseTarget(args)
			switch {
			case err != nil:
				return err
			case what.kind == podTarget:
				return fmt.Errorf("for a Pod, run: shoal explain pod/%s", what.name)
			case opts.Watch && (nodes || what.kind == nodeTarget):
				return errors.New("nodes cannot be watched: to follow all models on all nodes, run shoal dashboard")
			}
			client, err := kube.distributions(cmd.ErrOrStderr())
			if err != nil {
				return err
			}
			client.ShoalNamespace, opts.Name, opts.Out = kube.shoalNamespace, what.name, cmd.OutOrStdout()
			switch {
			case what.kind == nodeTarget:
				return client.StatusOfNode(cmd.Context(), what.name, opts.JSON, opts.Out)
			case nodes:
				return client.StatusOfNodes(cmd.Context(), opts)
			}
			return client.Status(cmd.Context(), opts)
		},
	}
	kube.register(cmd)
	fl := cmd.Flags()
	fl.BoolVar(&nodes, "nodes", false, "list all nodes, or those of NAME")
	fl.BoolVarP(&opts.Watch, "watch", "w", false, "show changes until ^C")
	fl.BoolVarP(&opts.All, "all-namespaces", "A", false, "show the ModelDistributions of all namespaces")
	fl.BoolVar(&opts.JSON, "json", false, "print the ModelDistribution, or a list of them, as one JSON object; with --watch, one object per change")
	cmd.MarkFlagsMutuallyExclusive("all-namespaces", "namespace")
	return cmd
}

func explainCommand() *cobra.Command {
	var (
		kube   viewFlags
		asJSON bool
	)
	cmd := &cobra.Command{
		Use:   "explain NAME | SOURCE | pod/NAME | node/NAME",
		Short: "Say why a ModelDistribution is not Ready, or what delays a Pod",
		Long: `Say why a ModelDistribution is not Ready, and what to do about it. The command also prints where it found the reason: a
condition, and the registry, cluster or node behind it. SOURCE is a model as the annotation writes it.

For a model on its way, it names the slowest stage with its rate, and what would raise it. To compare mirrors and nodes,
you need the ClusterRole shoal-viewer. For everything else, the role view in the namespace is enough.

With pod/NAME, show the start of a Pod on one timeline: scheduling, model, images, cache, init containers, and the
server's own time until it is ready. This needs the rights to get the Pod and to list the Events of its namespace.

With node/NAME, show the models and problems of a node, as shoal status does.`,
		Example: "  shoal explain qwen3-8b-v1\n  shoal explain pod/vllm-0",
		Args:    cli.Between(1, "NAME or pod/NAME", "POD"),
		RunE: func(cmd *cobra.Command, args []string) error {
			what, err := parseTarget(args)
			if err != nil {
				return err
			}
			client, err := kube.distributions(cmd.ErrOrStderr())
			if err != nil {
				return err
			}
			client.ShoalNamespace = kube.shoalNamespace
			switch what.kind {
			case podTarget:
				return client.ExplainPod(cmd.Context(), what.name, asJSON, cmd.OutOrStdout())
			case nodeTarget:
				return client.StatusOfNode(cmd.Context(), what.name, asJSON, cmd.OutOrStdout())
			}
			return client.Explain(cmd.Context(), what.name, asJSON, cmd.OutOrStdout())
		},
	}
	kube.register(cmd)
	cmd.Flags().BoolVar(&asJSON, "json", false, "print one JSON object")
	return cmd
}

// target is what the arguments of status or explain name.
type target struct {
	kind targetKind
	name string
}

type targetKind int

const (
	modelTarget targetKind = iota // see distribution.Client.Find
	podTarget
	nodeTarget
)

// parseTarget accepts a model, and kubectl's ways to name a Pod or a node.
func parseTarget(args []string) (target, error) {
	text, parts := strings.Join(args, " "), strings.Split(strings.Join(args, "/"), "/")
	if _, err := modeluse.Parse(text); len(parts) == 1 || err == nil || strings.Contains(text, "://") {
		return target{modelTarget, text}, nil
	}
	if len(parts) == 2 && parts[1] != "" {
		switch strings.ToLower(parts[0]) {
		case "pod", "pods", "po":
			return target{podTarget, parts[1]}, nil
		case "node", "nodes", "no":
			return target{nodeTarget, parts[1]}, nil
		}
	}
	return target{}, fmt.Errorf("cannot look up %q: give the NAME of a ModelDistribution, "+
		"a source such as hf://OWNER/NAME, pod/NAME or node/NAME", text)
}
