//go:build linux

package components

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"time"

	"github.com/spf13/pflag"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/client-go/rest"

	"github.com/shoal-project/shoal/cmd/shoal/internal/cli"
	"github.com/shoal-project/shoal/controller"
	"github.com/shoal-project/shoal/controller/scheduling"
	"github.com/shoal-project/shoal/internal/fleetregistry"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/oci/signature"
	"github.com/shoal-project/shoal/internal/text/userinput"
)

// byNameFlags say which models Pods may name in the annotation shoal.dev/use.
type byNameFlags struct {
	allowed  controller.ByNamePolicy
	registry string
	maxSize  string
	keepFree cli.KeepFree
	// cpu and memory are those of the sidecar in online Pods.
	cpu, memory string
}

func (f *byNameFlags) register(fl *pflag.FlagSet) {
	p := &f.allowed
	fl.StringSliceVar(&p.Namespaces, "by-name-namespaces", nil, "namespaces whose Pods may use the annotation shoal.dev/use. * means all but kube-*. It needs --webhook and a registry (default: none)")
	fl.StringSliceVar(&p.Models, "by-name-models", []string{"hf://*", "modelscope://*"}, "patterns of the sources that these Pods may name; * matches any characters")
	fl.StringSliceVar(&p.Endpoints, "by-name-endpoints", nil, "endpoints that these Pods may name (default: none)")
	fl.StringVar(&p.HuggingFace, "by-name-hugging-face", "", "endpoint for their hf:// sources (default: Hugging Face itself)")
	fl.StringVar(&p.ModelScope, "by-name-modelscope", "", "endpoint for their modelscope:// sources (default: ModelScope itself)")
	fl.BoolVar(&p.OnlineEndpoint.Enabled, "by-name-online-endpoint", false, "add a sidecar that answers for Hugging Face and ModelScope to Pods that ask them")
	fl.StringVar(&f.cpu, "by-name-online-cpu", "250m", "CPU request of that sidecar, and its limit if its container has one")
	fl.StringVar(&f.memory, "by-name-online-memory", "128Mi", "memory request and limit of that sidecar")
	fl.BoolVar(&p.OnlineEndpoint.NoSidecars, "by-name-online-no-sidecars", false, "before Kubernetes 1.29: give online Pods a warning instead of that sidecar")
	fl.StringVar(&p.SharedEndpoint.URL, "by-name-shared-endpoint", "", "URL of the mirrors' shared endpoint. These Pods may name it, and their sidecars read other models there (default: none)")
	fl.BoolVar(&p.SharedEndpoint.PlainTokens, "by-name-shared-plain-tokens", false, "let these sidecars send tokens to that endpoint without TLS")
	fl.BoolVar(&p.Roles, "by-name-roles", false, "let these Pods use the cloud roles of --role-namespaces")
	fl.StringVar(&p.Weights, "by-name-weights", modeluse.AllCopies, "default of the option weights for new Pods: one or all")
	fl.BoolVar(&p.Drafts, "by-name-drafts", false, "let nodes fetch their models from Hugging Face or ModelScope before these are packed. It needs --steer-pods, and mirrors of --mirror-pod with --drafts")
	fl.BoolVar(&p.Enforce, "by-name-enforce", false, "before Kubernetes 1.30: refuse annotated Pods in other namespaces. Evict those that missed admission and were never Ready, unless a Job or nothing owns them")
	fl.IntVar(&p.MaxModels, "by-name-max-models", 10, "number of models that the Pods of one namespace may name")
	fl.StringVar(&f.maxSize, "by-name-max-size", "100Gi", "size of these models together")
	fl.DurationVar(&p.IdleTime, "by-name-idle-time", 24*time.Hour, "how long such a model keeps its room without a Pod, even if the built-in registry is full")
	fl.IntVar(&p.MaxIdle, "by-name-max-idle-models", 100, "number of freed models in one namespace that keep their commit; 0: unused models are deleted")
	fl.DurationVar(&p.UndoTime, "by-name-undo-time", 24*time.Hour, "how long a last copy that a refresh has replaced keeps its room without a Pod (0: replaced images go at once)")
	fl.StringVar(&f.registry, "by-name-registry", "", "HOST[:PORT][/PATH] of a registry for these models, which clusters can share. It also works with --hub=false (default: the built-in registry)")
	fl.StringVar(&p.Registry.Secret, "by-name-registry-secret", "", "Secret in --namespace with which the controller reads, writes and deletes there")
	fl.StringVar(&p.Registry.PullSecret, "by-name-registry-pull-secret", "", "Secret in --namespace with which mirrors read there")
	fl.BoolVar(&p.Registry.WorkloadIdentity, "by-name-registry-workload-identity", false, "instead of these Secrets, use the roles of the Pods of controller and mirrors, for ECR or ACR")
	fl.StringVar(&p.Registry.ACRInstance, "by-name-registry-instance-id", "", "with --by-name-registry-workload-identity: ID of the instance of ACR, cri-...")
	fl.StringVar(&p.Registry.Cluster, "by-name-registry-cluster", "", "folder of this cluster there (default: the UID of the namespace kube-system)")
	fl.Var(&f.keepFree, "by-name-registry-keep-free", "how much the built-in registry leaves free. It is used to compute the size of its volume")
	fl.StringVar(&p.Release, "by-name-release", "shoal", "name of Helm's release, for the commands in messages")
	fl.StringVar(&p.ReleaseNamespace, "by-name-release-namespace", "", "namespace of that release (default: --namespace)")
	fl.StringVar(&p.Subchart, "subchart", "", "key of Shoal's values in a parent chart, for the commands in messages")
}

// minSidecarMemory has room for the endpoint and its probe.
const minSidecarMemory = 64 << 20

// sharedURL has no room for a login, which every sidecar would show.
var sharedURL = regexp.MustCompile(`^https?://[][A-Za-z0-9.:-]+$`)

// policy checks the flags.
func (f *byNameFlags) policy(signatures *signature.Policy) (p controller.ByNamePolicy, err error) {
	p = f.allowed
	p.Signatures = signatures
	if p.RegistryKeepsPercent = f.keepFree.Percent; f.keepFree.Percent == 0 {
		p.RegistryKeepsBytes = int64(f.keepFree.Bytes)
	}
	if p.MaxBytes, err = userinput.ParseSize(f.maxSize); err != nil {
		return p, fmt.Errorf("--by-name-max-size: %w", err)
	}
	if p.MaxBytes < 1 || p.MaxModels < 1 || p.IdleTime < time.Second {
		return p, errors.New("--by-name-max-size and --by-name-max-models have to be at least 1, and --by-name-idle-time 1s")
	}
	if p.MaxIdle < 0 || p.UndoTime < 0 {
		return p, errors.New("--by-name-max-idle-models and --by-name-undo-time must not be negative")
	}
	if p.Weights != modeluse.OneCopy && p.Weights != modeluse.AllCopies {
		return p, fmt.Errorf("--by-name-weights is %q: write one or all", p.Weights)
	}
	if url := p.SharedEndpoint.URL; url != "" && !sharedURL.MatchString(url) {
		return p, errors.New("--by-name-shared-endpoint has to be http://HOST[:PORT] or https://HOST[:PORT]")
	}
	cpu, errCPU := resource.ParseQuantity(f.cpu)
	memory, errMemory := resource.ParseQuantity(f.memory)
	if errCPU != nil || errMemory != nil || cpu.Sign() <= 0 || memory.Value() < minSidecarMemory {
		return p, errors.New("--by-name-online-cpu has to be a quantity such as 100m, and --by-name-online-memory one of at least 64Mi")
	}
	p.OnlineEndpoint.Resources = corev1.ResourceList{corev1.ResourceCPU: cpu, corev1.ResourceMemory: memory}
	return p, f.parseRegistry(&p.Registry)
}

var clusterFolder = regexp.MustCompile(`^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$`)

func (f *byNameFlags) parseRegistry(r *fleetregistry.Registry) (err error) {
	hasLogin := r.Secret != "" || r.PullSecret != "" || r.WorkloadIdentity || r.ACRInstance != ""
	lacksSecret := r.Secret == "" || r.PullSecret == ""
	switch {
	case f.registry == "" && !hasLogin:
		return nil
	case f.registry == "", !r.WorkloadIdentity && lacksSecret:
		return errors.New("give --by-name-registry, --by-name-registry-secret and --by-name-registry-pull-secret together, " +
			"or the first with --by-name-registry-workload-identity")
	case r.Cluster != "" && !clusterFolder.MatchString(r.Cluster):
		return fmt.Errorf("--by-name-registry-cluster is %q: write a UID, as the registry has it after shoal-by-name/", r.Cluster)
	}
	if r.Host, r.Path, err = fleetregistry.ParsePrefix(f.registry); err != nil {
		return fmt.Errorf("--by-name-registry: %w", err)
	}
	if err := r.CheckLogins(); err != nil {
		return fmt.Errorf("--by-name-registry (Helm values byName.registry): %w", err)
	}
	return nil
}

// runsHub reports whether the hub's loops run, if only for the annotations of a member.
func (f *controllerFlags) runsHub() bool { return f.hub || f.byName.registry != "" }

// runStandby runs only the admission of the annotation.
func (f *controllerFlags) runStandby(ctx context.Context, config *rest.Config) (err error) {
	cfg := controller.Config{REST: config, Namespace: f.namespace, Cluster: f.cluster, Serve: f.serve}
	if cfg.ByName, err = f.byName.policy(f.signatures.policy); err != nil {
		return err
	}
	webhook := scheduling.WebhookConfig{NoSteering: !f.steering.enabled, KeepSpreading: f.steering.keepSpreading, Log: f.Log}
	if webhook.Listener, err = f.Bind(ctx, "webhook", f.steering.listen); err != nil {
		return err
	}
	return controller.RunStandby(ctx, cfg, f.roles, webhook)
}
