package doctor

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	"k8s.io/client-go/rest"
)

// getsAllModelPods reports whether the chart's MutatingWebhookConfiguration sends the controller all Pods with a claim.
// Where policies steer, its condition matches only Shoal's annotations. Before Kubernetes 1.30, it has no condition.
func getsAllModelPods(answer rest.Result) (bool, error) {
	var config admissionv1.MutatingWebhookConfiguration
	if err := answer.Into(&config); err != nil {
		return false, err
	}
	return slices.ContainsFunc(config.Webhooks, func(w admissionv1.MutatingWebhook) bool {
		excludesClaims := slices.ContainsFunc(w.MatchConditions, func(c admissionv1.MatchCondition) bool {
			return !strings.Contains(c.Expression, "persistentVolumeClaim")
		})
		return w.Name == "pods.shoal.dev" && !excludesClaims
	}), nil
}

func judgeSteering(r *Report, cfg *Config, f *facts) {
	if !f.hasPeers(cfg) || r.skips(cmp.Or(f.objects.err, f.kinds.err), checkSteering) {
		return
	}
	if !f.isInstalled() {
		r.fine(checkSteering, plannedSteering(&cfg.Values, f.kinds.value["mutatingadmissionpolicies"]))
		return
	}
	const prefer = "new Pods prefer the nodes that have their model, by "
	const missing = " is missing, so new Pods do not prefer the nodes that have their model"
	switch {
	case f.controllerFlag("steer-pods") == "":
		r.fine(checkSteering, steeringIsOff)
	case f.controllerFlag("webhook") != "" && !f.objects.value[webhookPath]:
		r.add(checkSteering, Warning, "the MutatingWebhookConfiguration shoal-steering"+missing, helmAgain)
	case f.webhookSteers:
		r.fine(checkSteering, prefer+"a webhook")
	case !f.objects.value[policyPath]:
		r.add(checkSteering, Warning, "the MutatingAdmissionPolicyBinding shoal-prefer-nodes"+missing, helmAgain)
	default:
		r.fine(checkSteering, prefer+"admission policies")
	}
}

const steeringIsOff = "turned off by the Helm value steering.enabled"

// plannedSteering says how an installation with these values will change Pods.
func plannedSteering(v *Values, hasPolicies bool) string {
	const reach = "the API server has to reach the controller's Pod (docs/cluster-rules.md)"
	says := "supported by admission policies"
	switch {
	case !v.Steering.Enabled:
		says = steeringIsOff
	case v.Steering.Webhook || v.Steering.Strong || !hasPolicies:
		return "supported by a webhook: " + reach
	}
	mayServeAll := v.ByName.Namespaces.isAuto && v.Hub.Enabled && v.Hub.ClusterWide
	if mayServeAll || len(v.ByName.Namespaces.names)+len(v.CompileCaches.Namespaces) > 0 {
		says += "; Shoal's annotations need a webhook, so " + reach
	}
	return says
}

// reachAdvice says how the API server gets through to the webhooks.
func (f *facts) reachAdvice() string {
	if forwarder := f.workload(forwarderName); forwarder.name != "" {
		return fmt.Sprintf("let the control plane reach ports %d and %d of the nodes that run %s (docs/cluster-rules.md)",
			forwarder.ports["webhook"], forwarder.ports["standby"], forwarderName)
	}
	return fmt.Sprintf("let the control plane reach port %d of their Pods; if it cannot reach any Pod, as on EKS with an "+
		"overlay network, set forwarder.enabled=true (docs/cluster-rules.md)", f.workload(controllerName).ports["webhook"])
}
