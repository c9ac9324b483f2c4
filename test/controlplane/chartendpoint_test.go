package controlplane

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"sigs.k8s.io/yaml"
)

const withSharedEndpoint = "--set=sharedEndpoint.enabled=true"

func TestChartSharedEndpoint(t *testing.T) {
	t.Parallel()
	const (
		listens, all = "--shared-endpoint --shared-endpoint-listen=:7084", " --shared-endpoint-model=hf://* --shared-endpoint-model=modelscope://*"
		files        = " --shared-endpoint-cert=/etc/shoal/shared-endpoint/tls.crt --shared-endpoint-key=/etc/shoal/shared-endpoint/tls.key"
		flag, host   = "--by-name-shared-endpoint=", "://shoal-endpoint." + shoalNS + ".svc"
	)
	for name, c := range map[string]struct{ dir, values, mirror, admission, port string }{
		"off":       {chart, "sharedEndpoint: {tlsSecret: tls}", "", "", ""},
		"plain":     {chart, "sharedEndpoint: {enabled: true}", listens + all, flag + "http" + host, "80"},
		"TLS":       {chart, "sharedEndpoint: {enabled: true, tlsSecret: tls}", listens + files + all, flag + "https" + host, "443"},
		"no models": {chart, "{sharedEndpoint: {enabled: true}, byName: {models: []}}", listens + " --shared-endpoint-model=", flag + "http" + host, "80"},
		"own names": {
			chart, "{sharedEndpoint: {enabled: true, plainTokens: true, url: 'http://m.test/'}, " +
				"byName: {models: ['hf://a/*'], huggingFaceEndpoint: hf.test, modelScopeEndpoint: ms.test}}",
			listens + " --shared-endpoint-plain-tokens --shared-endpoint-model=hf://a/* --huggingface-endpoint=hf.test --modelscope-endpoint=ms.test",
			flag + "http://m.test --by-name-shared-plain-tokens", "80",
		},
		"reused values": {chartWithOldValues(t), "{sharedEndpoint: {enabled: true}, byName: {namespaces: [a]}}", listens, flag + "http" + host, "80"},
	} {
		out, objects := render(t, c.dir, valuesFile(t, c.values))
		for workload, want := range map[string]string{
			"StatefulSet/shoal-mirror": c.mirror, "Deployment/shoal-controller": c.admission, "Deployment/shoal-standby": c.admission,
		} {
			args := slices.DeleteFunc(objects[workload].Spec.Template.Spec.Containers[0].Args, func(arg string) bool {
				return !strings.Contains(arg, "shared-") && !strings.Contains(arg, "-endpoint=")
			})
			if got := strings.Join(args, " "); got != want {
				t.Errorf("%s: %s has %q, want %q", name, workload, got, want)
			}
		}
		_, hasService := objects["Service/shoal-endpoint"]
		if hasService != (c.port != "") || hasService && !strings.Contains(out, "port: "+c.port+"\n    targetPort: shared-endpoint\n") {
			t.Errorf("%s: the Service should have the port %q", name, c.port)
		}
		if hasSecret := strings.Contains(out, `secretName: "tls"`); hasSecret != (c.port == "443") {
			t.Errorf("%s: the mirror mounts the certificate: %t", name, hasSecret)
		}
	}
}

// TestChartGuardsSharedEndpoint evaluates all policies of the mirrors, because test clusters enforce none.
func TestChartGuardsSharedEndpoint(t *testing.T) {
	t.Parallel()
	everybody := []string{"default", "team", "kube-system", "kube-public", shoalNS}
	for values, want := range map[string]string{
		"byName.namespaces=auto":            "default team",
		"byName.namespaces={*,kube-public}": "default team kube-public",
		"byName.namespaces={team}":          "team",
		"byName.namespaces=null":            "",
		"hub.clusterWide=false":             "",
	} {
		for _, strict := range []string{"false", "true"} {
			out, _ := render(t, chart, withSharedEndpoint, "--set=metrics.enabled=true,networkPolicy.enabled="+strict+","+values)
			rules := ingressOfMirrors(t, out)
			admitted := func(port int32) string {
				return strings.Join(slices.DeleteFunc(slices.Clone(everybody), func(namespace string) bool {
					return !slices.ContainsFunc(rules, func(r networkingv1.NetworkPolicyIngressRule) bool { return admits(t, r, namespace, port) })
				}), " ")
			}
			if got := admitted(7084); got != want {
				t.Errorf("%s, networkPolicy.enabled=%s: the endpoint admits %q, want %q", values, strict, got, want)
			}
			for _, port := range []int32{7071, 7078, 7079, 7083, 7085, 15090} {
				if got, isOpen := admitted(port), strict == "false" || port == 7071; (got == strings.Join(everybody, " ")) != isOpen {
					t.Errorf("%s, networkPolicy.enabled=%s: port %d admits %q", values, strict, port, got)
				}
			}
		}
	}
}

func ingressOfMirrors(t *testing.T, rendered string) (rules []networkingv1.NetworkPolicyIngressRule) {
	t.Helper()
	for _, text := range regexp.MustCompile(`(?m)^---$`).Split(rendered, -1) {
		if !strings.Contains(text, "\nkind: NetworkPolicy\n") {
			continue
		}
		var policy networkingv1.NetworkPolicy
		if err := yaml.UnmarshalStrict([]byte(text), &policy); err != nil {
			t.Fatal(err)
		}
		if policy.Spec.PodSelector.MatchLabels["app.kubernetes.io/component"] == "mirror" {
			rules = append(rules, policy.Spec.Ingress...)
		}
	}
	return rules
}

// admits reports whether a rule may let some Pod of a namespace connect to a TCP port. An empty list matches all.
func admits(t *testing.T, r networkingv1.NetworkPolicyIngressRule, namespace string, port int32) bool {
	hasPort := func(p networkingv1.NetworkPolicyPort) bool {
		if *p.Protocol != corev1.ProtocolTCP {
			return false
		}
		return p.Port == nil || p.Port.IntVal == port || p.EndPort != nil && p.Port.IntVal < port && port <= *p.EndPort
	}
	hasNamespace := func(from networkingv1.NetworkPolicyPeer) bool {
		if from.NamespaceSelector == nil {
			return from.IPBlock != nil || namespace == shoalNS
		}
		selector, err := metav1.LabelSelectorAsSelector(from.NamespaceSelector)
		if err != nil {
			t.Fatal(err)
		}
		return selector.Matches(labels.Set{corev1.LabelMetadataName: namespace})
	}
	return (len(r.Ports) == 0 || slices.ContainsFunc(r.Ports, hasPort)) && (len(r.From) == 0 || slices.ContainsFunc(r.From, hasNamespace))
}
