package clusters

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	apimeta "k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/controller-runtime/pkg/client"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/kube/karmada"
)

// KarmadaConfig says how a hub reaches Karmada.
type KarmadaConfig struct {
	// REST is the configuration of Karmada's API server. Required.
	REST *rest.Config
	// PolicyGroup is the API group of ClusterPropagationPolicies. Default: policy.karmada.io.
	PolicyGroup string
}

// karmadaEngine is the engine that gives ModelDeliveries to Karmada. One policy for each cluster selects them, and Karmada
// reports their status in its bindings. The hub has credentials for Karmada only.
type karmadaEngine struct {
	id        string // of the hub
	host      string // of Karmada's API server, for messages
	takeover  takeover
	transport *transport
	client    client.Client
	dynamic   dynamic.Interface
	lookup    dynamic.Interface // like dynamic, but its errors do not count as problems of Karmada
	policyAPI schema.GroupVersion
	log       *slog.Logger
	notify    func(Change)

	members    *watched[*karmadaMember]
	policies   *watched[*metav1.ObjectMeta]
	deliveries *watched[*delivery]
	reports    *watched[*bindingReport]

	mu       sync.Mutex
	problems map[string]string // by resource: why its last list or watch failed
	synced   bool              // all resources were listed
	since    time.Time         // when problems or synced last changed
}

func newKarmadaEngine(cfg Config, notify func(Change)) (*karmadaEngine, error) {
	if cfg.Karmada.REST == nil {
		return nil, errors.New("KarmadaConfig needs REST")
	}
	config := rest.CopyConfig(cfg.Karmada.REST)
	// The hub limits how many changes run at once, and the API server has its own rules of fairness. A limit for the rate
	// would have to serve all clusters.
	config.QPS, config.UserAgent = -1, "shoal-hub"
	k := &karmadaEngine{id: cfg.ID, host: host(config.Host), log: cfg.Log, notify: notify, problems: map[string]string{}, since: time.Now()}
	k.takeover = newTakeover(cfg)
	if !strings.HasPrefix(config.Host, "https://") {
		return nil, errors.New("the server has to be https://: credentials go over nothing else")
	}
	var err error
	k.policyAPI, err = karmada.PolicyVersion(cfg.Karmada.PolicyGroup)
	if err != nil {
		return nil, err
	}
	k.transport, err = newTransport(config, true)
	if err != nil {
		return nil, err
	}
	k.client, err = client.New(config, newKnownKinds().clientOptions(k.transport.roundTripper))
	if err != nil {
		return nil, err
	}
	k.dynamic, err = dynamic.NewForConfigAndClient(config, &http.Client{Transport: k})
	if err != nil {
		return nil, err
	}
	k.lookup, err = dynamic.NewForConfigAndClient(config, &http.Client{Transport: k.transport.roundTripper})
	if err != nil {
		return nil, err
	}
	ours := HubLabel + "=" + k.id
	deliveries := shoalv1alpha1.GroupVersion().WithResource("modeldeliveries")
	k.members = newWatched(k.dynamic.Resource(karmada.Clusters()), "", readMember)
	k.policies = newWatched(k.policyResource(), ours, func(p *karmada.Policy) *metav1.ObjectMeta { return &p.ObjectMeta })
	k.deliveries = newWatched(k.dynamic.Resource(deliveries), ours, func(d *shoalv1alpha1.ModelDelivery) *delivery {
		read, _ := readDelivery(d) // the next change of the ModelDelivery returns the error
		return read
	})
	k.reports = newWatched(k.dynamic.Resource(karmada.Bindings()), "", readBinding)
	return k, nil
}

func (k *karmadaEngine) run(ctx context.Context, listed func()) error {
	defer k.transport.close()
	var running sync.WaitGroup
	defer running.Wait()
	deliveryChanged := func(name string) {
		if replica, cluster := splitDeliveryName(name); k.members.has(cluster) {
			k.notify(Change{Cluster: cluster, Replica: replica})
		}
	}
	membersChanged := make(chan struct{}, 1)
	running.Go(func() {
		k.members.run(ctx, func(old, now *karmadaMember) bool { return !equalClusters(old.Cluster, now.Cluster) }, func(name string) {
			k.notify(Change{Cluster: name})
			concurrent.Wake(membersChanged)
		})
	})
	running.Go(func() { k.policies.run(ctx, nil, func(string) {}) })
	running.Go(func() { k.deliveries.run(ctx, nil, deliveryChanged) })
	running.Go(func() {
		k.reports.run(ctx, nil, func(name string) {
			if name, ok := strings.CutSuffix(name, karmada.BindingName(deliveryKind, "")); ok && k.deliveries.has(name) {
				deliveryChanged(name)
			}
		})
	})
	deadline := time.Now().Add(requestTimeout)
	err := wait.PollUntilContextCancel(ctx, 50*time.Millisecond, true, func(context.Context) (bool, error) {
		k.mu.Lock()
		failing := len(k.problems) > 0
		k.mu.Unlock()
		if failing || time.Now().After(deadline) {
			listed() // models are packed and copied while Karmada is down
		}
		return k.members.hasSynced() && k.policies.hasSynced() && k.deliveries.hasSynced() && k.reports.hasSynced(), nil
	})
	if err != nil {
		return nil //nolint:nilerr // ctx has ended
	}
	k.update(func() { k.synced = true })
	listed()
	k.maintain(ctx, membersChanged)
	return nil
}

// RoundTrip implements http.RoundTripper. It records the result of each list and watch, like that of watchedCluster.
func (k *karmadaEngine) RoundTrip(r *http.Request) (*http.Response, error) {
	answer, err := k.transport.roundTripper.RoundTrip(r)
	if !showsHealth(r, answer) {
		return answer, err
	}
	_, api, _ := strings.Cut(r.URL.Path, "/apis/")
	group, _, _ := strings.Cut(api, "/")
	resource, problem := path.Base(api)+"."+group, ""
	switch {
	case err != nil:
		problem = fmt.Sprintf("does not answer (%v): check that it runs, and the server and the CA in its kubeconfig", err)
	case isWorking(answer.StatusCode):
	case answer.StatusCode == http.StatusUnauthorized:
		problem = "does not know the credentials in its kubeconfig: renew them, and restart the controller"
	case answer.StatusCode == http.StatusForbidden:
		problem = "does not let the hub watch " + resource + ": " + prepareKarmada
	case answer.StatusCode == http.StatusNotFound && group == k.policyAPI.Group:
		problem = "has no " + resource + ": correct the chart's value hub.engine.policyGroup"
	case answer.StatusCode == http.StatusNotFound:
		problem = "has no " + resource + ": check that the kubeconfig is Karmada's, and " + prepareKarmada
	default:
		problem = fmt.Sprintf("answers %s for %s: check the health of its API servers", answer.Status, resource)
	}
	k.update(func() {
		k.problems[resource] = problem
		if problem == "" {
			delete(k.problems, resource)
		}
	})
	return answer, err
}

const prepareKarmada = "prepare it as docs/karmada.md says"

// update calls change with mu held. If the state of Karmada is different afterwards, it logs that and notifies the hub.
func (k *karmadaEngine) update(change func()) {
	k.mu.Lock()
	before := k.problemLocked()
	change()
	now := k.problemLocked()
	if now != before {
		k.since = time.Now()
	}
	k.mu.Unlock()
	switch now {
	case before:
		return
	case "":
		k.log.Info("Karmada is ready", slog.String("host", k.host))
	default:
		k.log.Warn("Karmada cannot be used", slog.String("error", now))
	}
	k.notify(Change{})
	for _, m := range k.members.list() {
		k.notify(Change{Cluster: m.Name})
	}
}

// problemLocked returns why Karmada cannot be used, or "". The caller holds mu.
func (k *karmadaEngine) problemLocked() string {
	switch {
	case len(k.problems) > 0:
		return "Karmada at " + k.host + " " + k.problems[slices.Min(slices.Collect(maps.Keys(k.problems)))]
	case !k.synced:
		return "Karmada at " + k.host + " has not answered yet"
	}
	return ""
}

// state returns why no cluster can be used, or "", and since when.
//
// An empty list of clusters counts as a failure: it is also what a Karmada shows that has lost its data.
func (k *karmadaEngine) state() (problem string, since time.Time) {
	k.mu.Lock()
	problem, since = k.problemLocked(), k.since
	k.mu.Unlock()
	if problem == "" && k.members.isEmpty() {
		problem = "Karmada at " + k.host + " lists no clusters: join them with karmadactl"
	}
	return problem, since
}

func (k *karmadaEngine) clusters() (all []Cluster, incomplete *Error) {
	problem, since := k.state()
	for _, m := range k.members.list() {
		c := m.Cluster
		c.Labels = maps.Clone(c.Labels)
		if problem != "" {
			c.Err, c.Since = newError(c.Name, EngineUnavailable, "%s", problem), since
		}
		all = append(all, c)
	}
	slices.SortFunc(all, func(a, b Cluster) int { return strings.Compare(a.Name, b.Name) })
	if problem != "" {
		incomplete = &Error{Reason: EngineUnavailable, Message: problem}
	}
	return all, incomplete
}

func (k *karmadaEngine) link(cluster string) (link, error) {
	k.mu.Lock()
	problem := k.problemLocked()
	k.mu.Unlock()
	m, ok := k.members.get(cluster)
	if !ok {
		problem, _ = k.state()
	}
	switch {
	case problem != "":
		return nil, newError(cluster, EngineUnavailable, "%s", problem)
	case !ok:
		return nil, newError(cluster, Unknown, "Karmada knows no cluster of this name: correct it, or join the cluster with karmadactl")
	case m.Err != nil:
		return nil, m.Err
	}
	return karmadaLink{k, cluster}, nil
}

// karmadaMember is a cluster of Karmada.
type karmadaMember struct {
	Cluster
	meta metav1.ObjectMeta
}

// GetObjectMeta implements metav1.ObjectMetaAccessor.
func (m *karmadaMember) GetObjectMeta() metav1.Object { return &m.meta }

func readMember(c *karmada.Cluster) *karmadaMember {
	m := &karmadaMember{meta: metav1.ObjectMeta{Name: c.Name, ResourceVersion: c.ResourceVersion}, Cluster: Cluster{
		Name: c.Name, Labels: c.Labels, Since: c.CreationTimestamp.Time,
		Region: cmp.Or(c.Labels[RegionLabel], c.Spec.Region, c.Labels[corev1.LabelTopologyRegion]),
	}}
	ready := apimeta.FindStatusCondition(c.Status.Conditions, "Ready")
	if ready != nil && !ready.LastTransitionTime.IsZero() {
		m.Since = ready.LastTransitionTime.Time
	}
	switch {
	case !c.DeletionTimestamp.IsZero():
		m.Err = newError(c.Name, Unreachable, "it is leaving Karmada, and keeps its models")
	case ready == nil:
		m.Err = newError(c.Name, Unreachable, "Karmada has not heard from it yet")
	case ready.Status != metav1.ConditionTrue:
		m.Err = newError(c.Name, Unreachable, "Karmada reports that it is not ready (%s): check the cluster and its connection to Karmada", cmp.Or(ready.Message, ready.Reason))
	case !c.Serves(shoalv1alpha1.GroupVersion().WithKind(deliveryKind)):
		m.Err = newError(c.Name, NotInstalled, "it does not know ModelDeliveries: install or upgrade Shoal there (docs/karmada.md)")
	}
	return m
}

// bindingReport is the report in a binding.
type bindingReport struct {
	metav1.ObjectMeta
	report
}

// readBinding keeps nothing but the name of the bindings of other kinds.
func readBinding(b *karmada.Binding) *bindingReport {
	r := &bindingReport{ObjectMeta: metav1.ObjectMeta{Name: b.Name, ResourceVersion: b.ResourceVersion}}
	name, ok := strings.CutSuffix(b.Name, karmada.BindingName(deliveryKind, ""))
	if !ok {
		return r
	}
	_, cluster := splitDeliveryName(name)
	for _, c := range b.Status.Copies {
		if c.Cluster != cluster {
			continue
		}
		r.report = readReport(c.Status.Raw)
		if !c.Applied && c.Message != "" {
			r.stuck = "Karmada cannot write its ModelDelivery: " + c.Message
		}
	}
	if c := apimeta.FindStatusCondition(b.Status.Conditions, "Scheduled"); c != nil && c.Status == metav1.ConditionFalse {
		r.stuck = "Karmada does not schedule its ModelDelivery: " + c.Message
	}
	return r
}
