package scheduling

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"reflect"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/manager"
	"sigs.k8s.io/controller-runtime/pkg/webhook/admission"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/text/problem"
)

// WebhookConfig configures a Webhook.
type WebhookConfig struct {
	// Listener accepts the connections of the API server. Required.
	Listener net.Listener
	// Namespace is the namespace of Shoal. Required.
	Namespace string
	// KeepSpreading leaves the scheduler's default spreading on for Pods that prefer nodes.
	KeepSpreading bool
	// Strong nominates a node for each new Pod. It needs Kubernetes 1.27.
	Strong bool
	// Admitter sees each object first. It may be nil. With NoSteering, nothing else changes a Pod.
	Admitter   Admitter
	NoSteering bool
	// Log is required.
	Log *slog.Logger
}

// Admitter gives new Pods their models. An error refuses the object.
// A warning says who must act (problem.ForTenant).
type Admitter interface {
	// AdmitPod changes a Pod before it is steered.
	AdmitPod(ctx context.Context, pod *corev1.Pod, namespace string) (warnings []string, err error)
	// CheckObject checks another kind of object.
	CheckObject(ctx context.Context, request admission.Request) (warnings []string, err error)
}

// Webhook changes new Pods in place of the chart's admission policies. It answers from the manager's cache. Only its
// Admitter refuses a Pod.
type Webhook struct {
	cfg      WebhookConfig
	client   client.Client
	standby  bool // see RunStandby
	identity identity
	probes   atomic.Int64           // how often the API server has sent the probe
	problem  atomic.Pointer[string] // see Problem
}

// AddWebhook adds a Webhook to a manager that also has a Controller. changed is called when Problem returns something else.
func AddWebhook(mgr ctrl.Manager, cfg WebhookConfig, changed func()) (*Webhook, error) {
	w := &Webhook{cfg: cfg, client: mgr.GetClient()}
	w.problem.Store(new(""))
	server, err := w.newServer()
	if err != nil {
		return nil, err
	}
	// The server runs at once, so that the API server never waits for it. It has no certificate until this controller is
	// the active one, which then also removes the scheduling gates.
	err = errors.Join(
		mgr.Add(&manager.Server{
			Name: "webhook", Listener: w.identity.listen(cfg.Listener), ShutdownTimeout: new(time.Second),
			Server: server,
		}),
		mgr.Add(manager.RunnableFunc(func(ctx context.Context) error {
			w.stayRegistered(ctx, mgr.GetAPIReader(), changed)
			return nil
		})),
	)
	if err == nil && cfg.Strong {
		err = addNominator(mgr)
	}
	return w, err
}

// RunStandby serves the webhook for the Pods that the controller has not admitted, until ctx ends. It steers only the
// Pods that cfg.Admitter changes, and ignores cfg.Strong: no controller would remove a scheduling gate. It has no cache.
//
// serveProbes starts once the API server trusts its certificate, so that its Pod does not become Ready earlier.
func RunStandby(ctx context.Context, apiServer client.Client, cfg WebhookConfig, serveProbes func(context.Context) error) error {
	cfg.Strong = false
	w := &Webhook{cfg: cfg, client: apiServer, standby: true}
	server, err := w.newServer()
	if err != nil {
		return err
	}
	server.SetKeepAlivesEnabled(false) // the API server would keep using a connection to a Pod that has left its Service
	serving, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	group, ctx := errgroup.WithContext(ctx)
	listener := w.identity.listen(cfg.Listener)
	group.Go(func() error {
		return (&manager.Server{Name: "webhook", Server: server, Listener: listener}).Start(serving)
	})
	for started := false; ctx.Err() == nil; _ = retry.Sleep(ctx, probeRetry) {
		if err := w.register(ctx, apiServer); err != nil {
			cfg.Log.Warn("the webhook is not registered", "error", err)
		} else if !started {
			started = true
			group.Go(func() error { return serveProbes(ctx) })
		}
	}
	time.AfterFunc(leaveTime, stop)
	return group.Wait()
}

func (w *Webhook) newServer() (*http.Server, error) {
	handler, err := admission.StandaloneWebhook(&admission.Webhook{Handler: admission.HandlerFunc(w.handle)}, admission.StandaloneOptions{})
	return &http.Server{
		Handler: handler, ReadTimeout: 10 * time.Second, IdleTimeout: 2 * time.Minute,
		ErrorLog: slog.NewLogLogger(w.cfg.Log.Handler(), slog.LevelDebug),
	}, err
}

// Problem returns why the API server does not call the webhook, or "".
func (w *Webhook) Problem() string { return *w.problem.Load() }

func (w *Webhook) handle(ctx context.Context, request admission.Request) admission.Response {
	switch kind := request.Kind.Kind; {
	case kind == "Pod":
	case kind == "ConfigMap" || w.cfg.Admitter == nil:
		w.probes.Add(1)
		return admission.Allowed("")
	default:
		warnings, refusal := w.cfg.Admitter.CheckObject(ctx, request)
		if refusal != nil {
			return admission.Denied(problem.ForTenant(refusal))
		}
		return admission.Allowed("").WithWarnings(warnings...)
	}
	response, err := w.patchPod(ctx, request)
	if err != nil {
		if w.standby && bytes.Contains(request.Object.Raw, []byte(`"`+modeluse.Annotation+`"`)) { // nobody else adds its models
			return admission.Errored(http.StatusInternalServerError, err)
		}
		w.cfg.Log.Warn("a new Pod cannot be changed for its models", "namespace", request.Namespace, "error", err)
		return admission.Allowed("")
	}
	return response
}

// patchPod returns the changes of a new Pod. They are the difference of two encodings by this program, so fields that it
// does not know stay.
func (w *Webhook) patchPod(ctx context.Context, request admission.Request) (admission.Response, error) {
	var pod corev1.Pod
	if err := json.Unmarshal(request.Object.Raw, &pod); err != nil {
		return admission.Response{}, err
	}
	before, err := json.Marshal(&pod)
	if err != nil {
		return admission.Response{}, err
	}
	var warnings []string
	unchanged := pod.DeepCopy()
	if w.cfg.Admitter != nil {
		var refusal error
		if warnings, refusal = w.cfg.Admitter.AdmitPod(ctx, &pod, request.Namespace); refusal != nil {
			return admission.Denied(problem.ForTenant(refusal)), nil
		}
	}
	if w.standby && reflect.DeepEqual(unchanged, &pod) { // it is for the controller or the policies to steer
		return admission.Allowed(""), nil
	}
	if err := w.steer(ctx, &pod, request.Namespace); err != nil { // the Pod keeps its models
		w.cfg.Log.Warn("a new Pod cannot prefer the nodes with its models", "namespace", request.Namespace, "error", err)
	}
	if err := w.excludeFromBackups(ctx, &pod, request.Namespace, unchanged.Spec.Volumes); err != nil {
		w.cfg.Log.Warn("backups may copy the models of a new Pod", "namespace", request.Namespace, "error", err)
	}
	after, err := json.Marshal(&pod)
	if err != nil {
		return admission.Response{}, err
	}
	response := admission.PatchResponseFromRaw(before, after)
	if !response.Allowed {
		return response, errors.New(response.Result.Message)
	}
	return response.WithWarnings(warnings...), nil
}

func (w *Webhook) steer(ctx context.Context, pod *corev1.Pod, namespace string) error {
	if w.cfg.NoSteering {
		return nil
	}
	switch scheduleOf(pod) {
	case "any":
		return nil
	case "required":
		require(pod, namespace)
	}
	models, missing, err := w.annotationsFor(ctx, pod, namespace)
	if err != nil {
		return err
	}
	isOpen := pod.Spec.NodeName == "" && scheduleOf(pod) != "required" && !isEarly(pod)
	prefers := false
	if isOpen && lacksClaim(pod, func(claim string) bool { return !missing[claim] }) {
		prefers = markEarly(pod, namespace)
	}
	if !mayPrefer(pod) {
		return nil
	}
	nominate := w.cfg.Strong && canBeNominated(pod) && !isEarly(pod) // that Pod cannot be scheduled yet
	for _, annotations := range models {
		prefers = prefer(pod, annotations) || prefers
	}
	if prefers && !w.cfg.KeepSpreading {
		stopDefaultSpreading(pod)
	}
	if prefers && nominate {
		addGate(pod)
	}
	return nil
}

// annotationsFor returns the annotations of the PVCs and ModelReplicas that a Pod mounts. missing says for
// each claim that no model has it.
func (w *Webhook) annotationsFor(ctx context.Context, pod *corev1.Pod, namespace string) (all []map[string]string, missing map[string]bool, err error) {
	seen, missing := map[string]bool{}, map[string]bool{}
	for _, v := range pod.Spec.Volumes {
		if c := v.PersistentVolumeClaim; c != nil && !seen[c.ClaimName] {
			var claim corev1.PersistentVolumeClaim // the cache has only those of models
			if err := w.client.Get(ctx, client.ObjectKey{Namespace: namespace, Name: c.ClaimName}, &claim); client.IgnoreNotFound(err) != nil {
				return nil, nil, err
			}
			all, seen[c.ClaimName], missing[c.ClaimName] = append(all, claim.Annotations), true, claim.Name == ""
		}
	}
	if !slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool { return v.Image != nil }) {
		return all, missing, nil
	}
	var replicas shoalv1alpha1.ModelReplicaList
	if err := w.client.List(ctx, &replicas, client.HasLabels{replicaLabel}, client.UnsafeDisableDeepCopy); err != nil {
		return nil, nil, err
	}
	for i := range replicas.Items {
		if r := &replicas.Items[i]; slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool { return namesImage(v, r) }) {
			all = append(all, r.Annotations)
		}
	}
	return all, missing, nil
}
