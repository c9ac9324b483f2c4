package main

import (
	"context"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/metadata"
)

// completionTime is how long a shell waits for a cluster. After that, and after any error, it is offered nothing.
const completionTime = 3 * time.Second

// suggester returns what a shell may offer. The command has the flags that were typed so far.
type suggester func(ctx context.Context, cmd *cobra.Command) []string

func oneOf(values ...string) suggester {
	return func(context.Context, *cobra.Command) []string { return values }
}

// valuesOfFlags has the flags by name. A name means the same in all commands.
var valuesOfFlags = map[string]suggester{
	"context": contexts, "hub-context": contexts,
	"namespace": namespaces, "shoal-namespace": namespaces,
	"weights": oneOf("one", "all"), "by-name-weights": oneOf("one", "all"),
	"deletion-policy": oneOf("Delete", "Retain"), "engine": oneOf("direct", "karmada"), "output": oneOf("json"),
}

// firstArguments has the commands whose first argument is no file.
var firstArguments = map[string]suggester{
	"shoal status": models, "shoal pin": models, "shoal refresh": models, "shoal sign": models,
	"shoal explain": models, "shoal keep": models, "shoal cache save": pods, "shoal cluster remove": members,
}

// objectArguments has the commands that take KIND/NAME, each with a kind.
var objectArguments = map[string]suggester{"explain pod": pods, "explain node": nodes, "status node": nodes}

// addCompletions lets shells complete the flags and the argument of one command.
func addCompletions(cmd *cobra.Command) {
	for name, suggest := range valuesOfFlags {
		if cmd.Flags().Lookup(name) != nil {
			_ = cmd.RegisterFlagCompletionFunc(name, suggest.complete) // fails only for a second call
		}
	}
	suggest := firstArguments[cmd.CommandPath()]
	if suggest == nil {
		return
	}
	cmd.ValidArgsFunction = func(cmd *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
		kind, name, hasKind := strings.Cut(typed, "/")
		switch ofKind := objectArguments[cmd.Name()+" "+kind]; {
		case len(args) > 0:
			return nil, cobra.ShellCompDirectiveNoFileComp
		case hasKind && ofKind != nil:
			names, directive := ofKind.complete(cmd, args, name)
			for i := range names {
				names[i] = kind + "/" + names[i]
			}
			return names, directive
		}
		return suggest.complete(cmd, args, typed)
	}
}

func (s suggester) complete(cmd *cobra.Command, _ []string, typed string) ([]string, cobra.ShellCompDirective) {
	ctx, cancel := context.WithTimeout(cmd.Context(), completionTime)
	defer cancel()
	isOther := func(value string) bool { return !strings.HasPrefix(value, typed) }
	return slices.DeleteFunc(slices.Clone(s(ctx, cmd)), isOther), cobra.ShellCompDirectiveNoFileComp
}

// typedFlag returns "" for a flag that the command lacks.
func typedFlag(cmd *cobra.Command, name string) string {
	value, _ := cmd.Flags().GetString(name)
	return value
}

func typedCluster(cmd *cobra.Command) *kubeFlags {
	return &kubeFlags{
		kubeconfig: typedFlag(cmd, "kubeconfig"), context: typedFlag(cmd, "context"), namespace: typedFlag(cmd, "namespace"),
	}
}

func contexts(_ context.Context, cmd *cobra.Command) []string {
	config, _ := typedCluster(cmd).loader().RawConfig()
	return slices.Sorted(maps.Keys(config.Contexts))
}

func models(ctx context.Context, cmd *cobra.Command) (names []string) {
	client, err := typedCluster(cmd).distributions(io.Discard)
	if err != nil {
		return nil
	}
	all, _ := client.InNamespace(ctx)
	for _, md := range all {
		names = append(names, md.Name)
	}
	return names
}

func members(ctx context.Context, cmd *cobra.Command) (names []string) {
	flags := hubFlags{
		kubeconfig: typedFlag(cmd, "kubeconfig"), context: typedFlag(cmd, "hub-context"), namespace: typedFlag(cmd, "hub-namespace"),
	}
	hub, err := flags.open(ctx, io.Discard)
	if err != nil {
		return nil
	}
	all, _ := hub.List(ctx)
	for _, c := range all {
		names = append(names, c.Name)
	}
	return names
}

func namespaces(ctx context.Context, cmd *cobra.Command) []string {
	return namesOf(ctx, cmd, "namespaces", false)
}

func pods(ctx context.Context, cmd *cobra.Command) []string { return namesOf(ctx, cmd, "pods", true) }

func nodes(ctx context.Context, cmd *cobra.Command) []string {
	return namesOf(ctx, cmd, "nodes", false)
}

// namesOf lists objects of Kubernetes' core API.
func namesOf(ctx context.Context, cmd *cobra.Command, resource string, inNamespace bool) (names []string) {
	config, namespace, err := typedCluster(cmd).load(io.Discard)
	if err != nil {
		return nil
	}
	client, err := metadata.NewForConfig(config)
	if err != nil {
		return nil
	}
	if !inNamespace {
		namespace = ""
	}
	list, err := client.Resource(corev1.SchemeGroupVersion.WithResource(resource)).Namespace(namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil
	}
	for _, object := range list.Items {
		names = append(names, object.Name)
	}
	return names
}
