//go:build linux

package components

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/shoal-project/shoal/cmd/shoal/internal/cli"
	"github.com/shoal-project/shoal/cmd/shoal/internal/daemon"
	"github.com/shoal-project/shoal/controller/packing"
	"github.com/shoal-project/shoal/controller/sources"
)

// packerFlags say where the hub packs models.
type packerFlags struct {
	packer, image    string
	hub, pod         string
	requests, limits map[string]string
	nodes, labels    map[string]string
	env              []string
}

func (f *packerFlags) register(fl *pflag.FlagSet) {
	fl.StringVar(&f.packer, "packer", "inprocess", "where models are packed: inprocess, or job, which starts a Job for each model and continues when the controller restarts")
	fl.StringVar(&f.image, "packer-image", "", "with --packer=job: image whose entrypoint is shoal")
	fl.StringVar(&f.hub, "packer-hub", "", "with --packer=job: address at which Pods reach --listen (default https://shoal-controller.NAMESPACE.svc:7074)")
	fl.StringToStringVar(&f.requests, "packer-requests", map[string]string{"cpu": "1", "memory": "256Mi"}, "with --packer=job: resource requests of the Pod")
	fl.StringToStringVar(&f.limits, "packer-limits", map[string]string{"memory": "1Gi"}, "with --packer=job: resource limits of the Pod")
	fl.StringToStringVar(&f.nodes, "packer-node-selector", nil, "with --packer=job: labels of the nodes that can run the Pod")
	fl.StringToStringVar(&f.labels, "packer-pod-labels", nil, "with --packer=job: additional labels of the Pod")
	fl.StringVar(&f.pod, "packer-pod", "", "with --packer=job: YAML file with metadata and spec that are merged into the Pod, as by kubectl patch. Its container is called pack")
	fl.StringSliceVar(&f.env, "packer-env", nil, "with --packer=job: names of environment variables that the Pod inherits, such as HTTPS_PROXY. Users of its namespace can read them")
}

// jobs returns the configuration of packing Jobs, without the certificate authority, or nil if the hub packs in its own process.
func (f *packerFlags) jobs(namespace string) (*packing.JobConfig, error) {
	switch {
	case f.packer == "inprocess":
		return nil, nil //nolint:nilnil // in hub.Config, nil means no Jobs
	case f.packer != "job":
		return nil, fmt.Errorf("--packer %q: want job or inprocess", f.packer)
	case f.image == "":
		return nil, errors.New("--packer=job needs --packer-image")
	}
	requests, err := parseResources("--packer-requests", f.requests)
	if err != nil {
		return nil, err
	}
	limits, err := parseResources("--packer-limits", f.limits)
	if err != nil {
		return nil, err
	}
	if _, err := labels.ValidatedSelectorFromSet(f.labels); err != nil {
		return nil, fmt.Errorf("--packer-pod-labels: %w", err)
	}
	var env []corev1.EnvVar
	for _, name := range f.env {
		value, ok := os.LookupEnv(name)
		if !ok {
			name, _, _ = strings.Cut(name, "=") // a value may contain a password
			return nil, fmt.Errorf("--packer-env %s: want only the name of a variable that is set for the controller", name)
		}
		env = append(env, corev1.EnvVar{Name: name, Value: value})
	}
	var pod packing.PodPatch
	if f.pod != "" {
		if pod, err = packing.ReadPodPatch(f.pod); err != nil {
			return nil, fmt.Errorf("--packer-pod: %w", err)
		}
	}
	return &packing.JobConfig{
		Env: env, PodLabels: f.labels, Pod: pod,
		Image: f.image, NodeSelector: f.nodes, Resources: corev1.ResourceRequirements{Requests: requests, Limits: limits},
		Namespace: namespace, URL: cmp.Or(f.hub, "https://shoal-controller."+namespace+".svc:7074"),
	}, nil
}

func parseResources(flag string, values map[string]string) (corev1.ResourceList, error) {
	all := corev1.ResourceList{}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		q, err := resource.ParseQuantity(values[name])
		if err != nil {
			return nil, fmt.Errorf("%s %s=%s: %w", flag, name, values[name], err)
		}
		all[corev1.ResourceName(name)] = q
	}
	return all, nil
}

// PackJobCommand returns the command that packing Jobs run.
func PackJobCommand() *cobra.Command {
	var (
		pod    packing.PodConfig
		volume string
		d      = daemon.Daemon{Name: "pack-job"}
	)
	cmd := &cobra.Command{
		Use:     "pack-job",
		Short:   "Pack one model (run by the controller's Jobs)",
		Hidden:  true,
		Args:    cobra.NoArgs,
		PreRunE: func(cmd *cobra.Command, _ []string) error { return d.Prepare(cmd) },
		RunE: func(cmd *cobra.Command, _ []string) error {
			pod.Sources = func(reach map[string]string) sources.OpenFunc {
				return sources.Opener{Reach: reach, Volume: volume}.Open
			}
			pod.Log = d.Log
			cli.LimitGarbage()
			return packing.RunPod(cmd.Context(), pod)
		},
	}
	fl := cmd.Flags()
	fl.StringVar(&pod.Task, "task", "", "file with the task")
	fl.StringVar(&pod.Secrets, "secrets", "", "folder with the mounted Secrets")
	fl.StringVar(&volume, "volume", "", "folder with the mounted volume, if the source is one")
	fl.StringVar(&pod.State, "state", "", "folder for the state from which the next Pod continues")
	fl.StringVar(&pod.Token, "token", "", "file with the ServiceAccount token for the hub")
	fl.BoolVar(&d.Verbose, "verbose", false, "also log single requests and the messages of libraries")
	return cmd
}
