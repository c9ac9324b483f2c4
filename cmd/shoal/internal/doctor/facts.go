package doctor

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/kube"
	"github.com/shoal-project/shoal/internal/kube/nodeview"
)

// fact is something about the cluster, or why it could not be read.
type fact[T any] struct {
	value T
	err   error
}

func known[T any](value T, err error) fact[T] { return fact[T]{value, err} }

// facts are everything that the checks judge.
type facts struct {
	now        time.Time
	namespace  string // of Shoal
	kubernetes string // its version
	nodes      fact[[]corev1.Node]
	// kinds has the resources that the API server serves, among those of discoverKinds.
	kinds        fact[map[string]bool]
	imageVolumes fact[bool]
	workloads    []workload

	// Before the installation.
	refusal   fact[string] // why the cluster would refuse the Pods of peers
	authority fact[[]byte] // tls.crt of certificates.existingCA; nil if there is no such Secret
	probes    fact[[]probe]
	// lacksNamespace means that Shoal's namespace does not exist yet.
	lacksNamespace bool

	// After the installation.
	pods          fact[[]corev1.Pod]
	authorities   fact[[]byte]          // of the ConfigMap shoal-ca; nil if there is none
	objects       fact[map[string]bool] // which of the chart's objects exist, by their paths
	distributions fact[[]*v1alpha1.ModelDistribution]
	onlyNamespace string // of distributions; "" if they are of all namespaces
	replicas      fact[[]shoalv1alpha1.ModelReplica]
	fleet         fact[nodeview.Fleet]
	annotated     fact[[]corev1.Pod]   // with shoal.dev/use, in the allowed namespaces
	limits        map[types.UID]string // see podmodels.LimitMessages
	admissionDown fact[bool]
	webhookSteers bool // it gets all Pods that may mount a model, not only those with Shoal's annotations
	lists         fact[[]namespaceList]

	// For the check of rights.
	grants          fact[hubGrants]
	upstreams       fact[[]string]
	hasRequiredPods fact[bool]
}

// partOfShoal selects the objects of the chart.
const partOfShoal = "app.kubernetes.io/part-of=shoal"

// Paths of objects that the chart creates.
const (
	driverPath  = "/apis/storage.k8s.io/v1/csidrivers/csi.shoal.dev"
	webhookPath = "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations/shoal-steering"
	policyPath  = "/apis/admissionregistration.k8s.io/v1/mutatingadmissionpolicybindings/shoal-prefer-nodes"
)

func (f *facts) isInstalled() bool { return len(f.workloads) > 0 }

// hasDistributions is true for a hub, and for a member that serves its own annotations.
func (f *facts) hasDistributions() bool {
	return f.controllerFlag("hub") != "false" || f.controllerFlag("by-name-registry") != ""
}

func gather(ctx context.Context, cfg *Config) (*facts, error) {
	version, err := cfg.Kube.Discovery().ServerVersion()
	if err != nil {
		return nil, fmt.Errorf("cannot connect to the cluster, is --context correct? %w", err)
	}
	f := &facts{now: time.Now(), namespace: cfg.Namespace, kubernetes: version.GitVersion, kinds: known(discoverKinds(cfg))}
	if f.workloads, err = listWorkloads(ctx, cfg); err != nil {
		return nil, fmt.Errorf("cannot find out whether Shoal is installed: %w", err)
	}
	if !f.isInstalled() {
		if other := findElsewhere(ctx, cfg); other != "" {
			return nil, fmt.Errorf("the namespace of Shoal is %s: give --shoal-namespace %[1]s", other)
		}
	}
	nodes, err := cfg.Kube.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	if f.nodes.err = err; err == nil {
		f.nodes.value = nodes.Items
	}
	namespace := cfg.Namespace
	if _, err := cfg.Kube.CoreV1().Namespaces().Get(ctx, namespace, metav1.GetOptions{}); apierrors.IsNotFound(err) {
		namespace, f.lacksNamespace = metav1.NamespaceDefault, true
	}
	f.imageVolumes = known(kube.AcceptsImageVolumes(func(t *corev1.PodTemplate) (*corev1.PodTemplate, error) {
		return cfg.Kube.CoreV1().PodTemplates(namespace).Create(ctx, t, dryRun())
	}))
	if f.isInstalled() {
		f.gatherInstalled(ctx, cfg)
		return f, nil
	}
	f.refusal = known(tryPeerPod(ctx, cfg, namespace))
	if name := cfg.Values.Certificates.ExistingCA; name != "" {
		secret, err := cfg.Kube.CoreV1().Secrets(cfg.Namespace).Get(ctx, name, metav1.GetOptions{})
		if f.authority.err = ignoreNotFound(err); err == nil {
			f.authority.value = append([]byte{}, secret.Data[corev1.TLSCertKey]...)
		}
	}
	return f, nil
}

func (f *facts) gatherInstalled(ctx context.Context, cfg *Config) {
	// A new tracker needs up to 12 s to hear from all nodes. If that time is over, the checks say so.
	const settling = 15 * time.Second
	_ = wait.PollUntilContextTimeout(ctx, time.Second, settling, true, func(context.Context) (bool, error) {
		f.fleet = known(cfg.Nodes.Fleet(ctx))
		return !slices.ContainsFunc(f.fleet.value.Clusters, func(c nodeview.Cluster) bool { return c.Error == "" && !c.Settled }), nil
	})
	if again, err := listWorkloads(ctx, cfg); err == nil && len(again) > 0 { // Pods may have become ready meanwhile
		f.workloads = again
	}
	pods, err := cfg.Kube.CoreV1().Pods(cfg.Namespace).List(ctx, metav1.ListOptions{LabelSelector: partOfShoal})
	if f.pods.err = err; err == nil {
		f.pods.value = pods.Items
	}
	ca, err := cfg.Kube.CoreV1().ConfigMaps(cfg.Namespace).Get(ctx, "shoal-ca", metav1.GetOptions{})
	if f.authorities.err = ignoreNotFound(err); err == nil {
		f.authorities.value = []byte(ca.Data["ca.crt"])
	}
	f.objects.value = map[string]bool{}
	for _, path := range []string{driverPath, webhookPath, policyPath} {
		answer := cfg.Kube.Discovery().RESTClient().Get().AbsPath(path).Do(ctx)
		err := answer.Error()
		f.objects.value[path] = err == nil
		if err == nil && path == webhookPath {
			f.webhookSteers, err = getsAllModelPods(answer)
		}
		if ignoreNotFound(err) != nil {
			f.objects.err = err
		}
	}
	if f.hasDistributions() {
		f.distributions.value, f.onlyNamespace, f.distributions.err = cfg.Distributions.Visible(ctx)
	}
	if f.hasPeers(cfg) {
		f.replicas = known(listReplicas(ctx, cfg))
	}
	f.lists = known(f.readNamespaceLists(ctx, cfg))
	f.gatherByName(ctx, cfg)
	f.gatherRights(ctx, cfg)
}

func dryRun() metav1.CreateOptions { return metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}} }

func ignoreNotFound(err error) error {
	if apierrors.IsNotFound(err) {
		return nil
	}
	return err
}

// discoverKinds returns the resources of the API groups that matter to Shoal.
func discoverKinds(cfg *Config) (map[string]bool, error) {
	kinds := map[string]bool{}
	groups := []string{"ack.alibabacloud.com/v1alpha1", "shoal.dev/v1alpha1", "data.fluid.io/v1alpha1", "admissionregistration.k8s.io/v1"}
	for _, group := range groups {
		list, err := cfg.Kube.Discovery().ServerResourcesForGroupVersion(group)
		if apierrors.IsNotFound(err) {
			continue
		} else if err != nil {
			return nil, err
		}
		for _, resource := range list.APIResources {
			kinds[resource.Name] = true
		}
	}
	return kinds, nil
}

// findElsewhere returns another namespace with a controller, or "" if the user sees none.
func findElsewhere(ctx context.Context, cfg *Config) string {
	controllers := metav1.ListOptions{LabelSelector: partOfShoal, FieldSelector: "metadata.name=" + controllerName}
	list, err := cfg.Kube.AppsV1().Deployments("").List(ctx, controllers)
	if err != nil || len(list.Items) == 0 {
		return ""
	}
	return list.Items[0].Namespace
}

// tryPeerPod returns why admission refuses a Pod with the privileges of a peer, or "". If Shoal's namespace does not exist
// yet, it tries another one, which has the same defaults unless its labels change them.
func tryPeerPod(ctx context.Context, cfg *Config, namespace string) (refusal string, err error) {
	if namespace != cfg.Namespace {
		stand, err := cfg.Kube.CoreV1().Namespaces().Get(ctx, namespace, metav1.GetOptions{})
		if err != nil {
			return "", err
		}
		if stand.Labels[enforceLabel] != "" {
			return "", fmt.Errorf("whether the cluster admits peers depends on their namespace: create %s first", cfg.Namespace)
		}
	}
	pod := probePod(cfg, &corev1.Node{}, nil)
	pod.Spec.Containers[0].SecurityContext = &corev1.SecurityContext{Privileged: new(true), RunAsUser: new(int64(0))}
	_, err = cfg.Kube.CoreV1().Pods(namespace).Create(ctx, pod, dryRun())
	// Admission and RBAC answer with the same status.
	if (apierrors.IsForbidden(err) || apierrors.IsBadRequest(err) || apierrors.IsInvalid(err)) &&
		!strings.Contains(err.Error(), "cannot create resource") && !lacksAccount(err) {
		return err.Error(), nil
	}
	return "", err
}

// lacksAccount reports whether a Pod was refused because its namespace is so new that it has no ServiceAccount.
func lacksAccount(err error) bool {
	return apierrors.IsForbidden(err) && strings.Contains(err.Error(), `serviceaccount "default" not found`)
}
