package controlplane

import (
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/oci/signature"
	"github.com/shoal-project/shoal/internal/testkit/signaturetest"
)

const (
	policyAnnotation = "shoal.dev/signature-policy"

	// signaturesAndSigning is a kind of installation.
	signaturesAndSigning = "signatures.rules[0].namespaces={*}," +
		"signatures.rules[0].keys[0]=-----BEGIN PUBLIC KEY-----\nAAAA\n-----END PUBLIC KEY-----," +
		"signatures.signing.keySecret=hub-key,signatures.signing.namespaces={default},signatures.signing.sources={upload}"

	// nestedRules has patterns that contain each other, in no order.
	nestedRules = `rules: [
  {namespaces: ["team-a*", team], mode: warn, keys: [$PUBLIC]},
  {namespaces: ["t*", "team-a-prod*", "123"], keys: [$PUBLIC]},
  {namespaces: ["team-*", team-a-prod], mode: enforce, allowImageVolumes: true, keys: [$PUBLIC]}]`
)

// trustedRoot returns the quoted text of a trusted_root.json.
func trustedRoot(t *testing.T) string {
	t.Helper()
	ca, err := certs.NewAuthority()
	succeed(t, err)
	block, _ := pem.Decode(ca.CertPEM())
	return strconv.Quote(fmt.Sprintf(`{
	"mediaType": "application/vnd.dev.sigstore.trustedroot+json;version=0.1",
	"certificateAuthorities": [{"certChain": {"certificates": [{"rawBytes": %[1]q}]}}],
	"timestampAuthorities": [{"certChain": {"certificates": [{"rawBytes": %[1]q}]}}]
}`, base64.StdEncoding.EncodeToString(block.Bytes)))
}

// signatureValues returns the flag that gives helm these fields of signatures. It fills in a key and a trusted root.
func signatureValues(t *testing.T, fields string) string {
	t.Helper()
	key := signaturetest.NewKey(t)
	return valuesFile(t, strings.NewReplacer(
		"$PUBLIC", strconv.Quote(key.Public), "$PRIVATE", strconv.Quote(key.Private), "$ROOT", trustedRoot(t),
	).Replace("signatures: {"+fields+"}"))
}

// renderedPolicy follows a workload's flag to its file, and reads it as the program does.
func renderedPolicy(t *testing.T, workload chartObject) *signature.Policy {
	t.Helper()
	pod := workload.Spec.Template
	c := pod.Spec.Containers[0]
	for _, v := range pod.Spec.Volumes {
		mount := slices.IndexFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool { return m.Name == v.Name })
		if v.DownwardAPI == nil || mount < 0 {
			continue
		}
		file := v.DownwardAPI.Items[0]
		if slices.Contains(c.Args, "--signature-policy="+path.Join(c.VolumeMounts[mount].MountPath, file.Path)) {
			annotation := strings.Split(file.FieldRef.FieldPath, "'")[1]
			policy, err := signature.ParsePolicy([]byte(pod.Annotations[annotation]))
			succeed(t, err)
			return policy
		}
	}
	t.Fatalf("%s gets no policy from an annotation", workload.Metadata.Name)
	return nil
}

// TestChartSignatures: peers and controller get the policy, also after --reuse-values. Only the hub gets the key.
func TestChartSignatures(t *testing.T) {
	t.Parallel()
	values := signatureValues(t, `rules: [{namespaces: [prod], keys: [$PUBLIC, $PUBLIC]},
  {namespaces: ["*"], mode: warn, identities: [{issuer: "https://ci.test", subjectPattern: '.*@example\.com'}]}],
  trustedRoot: $ROOT, signing: {keySecret: hub-key, namespaces: [prod], sources: ["hf://Qwen/*", upload]}`)
	override := valuesFile(t, "peer: {podAnnotations: {"+policyAnnotation+": other}}")
	for _, dir := range []string{chart, chartWithOldValues(t)} {
		out, objects := render(t, dir, values, override, "--set=hub.packer=job")
		controller := objects["Deployment/shoal-controller"]
		for _, workload := range []chartObject{controller, objects["DaemonSet/shoal-peer"]} {
			policy := renderedPolicy(t, workload)
			if other := policy.RuleFor("other"); !policy.RuleFor("prod").Enforced() || other == nil || other.Enforced() {
				t.Errorf("%s has other rules than the values", workload.Metadata.Name)
			}
		}
		pod := controller.Spec.Template.Spec
		hasKey := func(v corev1.Volume) bool { return v.Secret != nil && v.Secret.SecretName == "hub-key" }
		if n := strings.Count(out, "hub-key"); n != 1 || !slices.ContainsFunc(pod.Volumes, hasKey) {
			t.Errorf("the chart names the key's Secret %d times, want once for the controller", n)
		}
		const scope = "--signing-namespace=prod --signing-source=hf://Qwen/* --signing-source=upload"
		if args := strings.Join(pod.Containers[0].Args, " "); !strings.Contains(args, scope) {
			t.Errorf("the controller lacks %s: %s", scope, args)
		}
	}
	if out, _ := render(t, chart, "--set=crds.enabled=false"); strings.Contains(out, "-sign") {
		t.Error("without values, the chart has something for signatures")
	}
}

func TestChartRefusesSignatures(t *testing.T) {
	t.Parallel()
	rule := func(fields string) string { return "rules: [{namespaces: [a], " + fields + "}]" }
	identity := func(fields string) string { return rule("identities: [{"+fields+"}]") + ", trustedRoot: $ROOT" }
	good := rule("keys: [$PUBLIC]")
	for _, c := range []struct{ name, fields, flags, want string }{
		{"typo in the section", "rule: []", "", "'rule' not allowed"},
		{"typo in a rule", rule("key: [$PUBLIC]"), "", "'key' not allowed"},
		{"typo in an identity", identity("issuer: i, subjects: s"), "", "'subjects' not allowed"},
		{"unknown mode", rule("mode: Enforce"), "", "must be one of 'enforce', 'warn'"},
		{"pattern that matches nothing", `rules: [{namespaces: ["*-prod"]}]`, "", "/signatures/rules/0/namespaces/0"},
		{"no namespaces", "rules: [{keys: [$PUBLIC]}]", "", "rules[0] has no namespaces"},
		{"no signer", rule("keys: []"), "", "rules[0] names no signer"},
		{"private key", rule("keys: [$PUBLIC, $PRIVATE]"), "", "keys[1] contains a private key"},
		{"file name for a key", rule("keys: [cosign.pub]"), "", "--set-file 'signatures.rules[0].keys[0]=cosign.pub'"},
		{"no subject", identity("issuer: i"), "", "either subject or subjectPattern"},
		{"wildcard for a subject", identity(`issuer: i, subjectPattern: "*@a"`), "", "not a regular expression"},
		{"no root", rule("identities: [{issuer: i, subject: s}]"), "", "trustedRoot is not set"},
		{"file name for a root", "trustedRoot: root.json", "", "not the text of a trusted root"},
		{"empty root", `trustedRoot: '{"mediaType": "root"}'`, "", "with a certificate authority"},
		{"pattern in two rules", "rules: [{namespaces: [a], keys: [$PUBLIC]}, {namespaces: [a]}]", "", `both have "a"`},
		{"too long", identity("issuer: i, subject: " + strings.Repeat("s", 128<<10)), "", "longer than 128 KiB"},
		{"second policy", good, "--set=peer.extraArgs={--signature-policy=}", "would replace signatures.rules"},
		{"signing any source", "signing: {keySecret: k, namespaces: [a]}", "", "both namespaces and sources"},
		{"signing any owner", `signing: {keySecret: k, namespaces: [a], sources: ["hf://*"]}`, "", "sources[0] is wrong"},
		{"signing without a key", "signing: {namespaces: [a], sources: [upload]}", "", "no keySecret"},
		{"signing in a member", "signing: {keySecret: k}", "--set=hub.enabled=false", "Only the hub signs"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			args := []string{"template", "shoal", chart, signatureValues(t, c.fields)}
			out, err := helm(t, "", append(args, strings.Fields(c.flags)...)...)
			if err == nil || !strings.Contains(out, c.want) || strings.Contains(out, "PRIVATE KEY") {
				t.Errorf("%v, want %q and no key\n%.2000s", err, c.want, out)
			}
		})
	}
}

// TestSignatureAdmission: the API server applies the same rule to an image volume as a peer does to other volumes.
// Neither the controller nor a hub can patch the policy in a peer's Pod.
func TestSignatureAdmission(t *testing.T) {
	t.Parallel()
	s := newBareServer(t)
	flags := []string{
		signatureValues(t, nestedRules), "--set=crds.enabled=false,steering.strong=true,compileCaches.namespaces={*}",
	}
	install := []string{"install", "shoal", chart, "--namespace", shoalNS, "--create-namespace"}
	if out, err := helm(t, s.kubeconfig, append(install, flags...)...); err != nil {
		t.Fatal(err, out)
	}
	s.kubectl(t, "delete", "mutatingwebhookconfigurations", "--all") // no controller answers
	_, objects := render(t, chart, flags...)
	peers := objects["DaemonSet/shoal-peer"]
	policy := renderedPolicy(t, peers)
	image := corev1.VolumeSource{Image: &corev1.ImageVolumeSource{Reference: "registry.test/model:1"}}
	for _, c := range []struct{ namespace, want string }{
		{"test", "denied"}, {"team", "warned"}, // from here on, both policies are in effect
		{"teams", "denied"}, {"team-a", "warned"}, {"team-a-prod", "admitted"}, {"team-a-prod-2", "denied"},
		{"team-b", "admitted"}, {"123", "denied"}, {"1234", "admitted"},
	} {
		s.applyText(t, fmt.Sprintf(`---
{apiVersion: v1, kind: Namespace, metadata: {name: %[1]q}}
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: default, namespace: %[1]q}}`, c.namespace))
		await(t, func() string {
			if got := s.admitVolume(t, c.namespace, image); got != c.want {
				return fmt.Sprintf("an image volume in %s: %s, want %s", c.namespace, got, c.want)
			}
			return ""
		})
		if rule := policy.RuleFor(c.namespace); rule.AllowsImageVolumes() == (c.want == "denied") {
			t.Errorf("an image volume in %s is %s, against the rule %s", c.namespace, c.want, rule)
		}
		inline := corev1.VolumeSource{CSI: &corev1.CSIVolumeSource{Driver: "csi.shoal.dev"}}
		if got := s.admitVolume(t, c.namespace, inline); got != "admitted" {
			t.Errorf("an inline volume in %s: %s", c.namespace, got)
		}
	}
	s.protectsPolicy(t, peers.Spec.Template)
}

// protectsPolicy creates a peer's Pod, and tries to change its policy with Shoal's accounts.
func (s *server) protectsPolicy(t *testing.T, template corev1.PodTemplateSpec) {
	t.Helper()
	peer := corev1.Pod{ObjectMeta: template.ObjectMeta, Spec: template.Spec}
	peer.APIVersion, peer.Kind, peer.Namespace, peer.Name = "v1", "Pod", shoalNS, "peer"
	s.apply(t, peer)
	patch := []byte(`{"metadata": {"annotations": {"` + policyAnnotation + `": "rules: []"}}}`)
	for account, refusal := range map[string]string{"controller": "controller changes only", "hub": "cannot patch"} {
		config := s.control.Config()
		config.Impersonate.UserName = "system:serviceaccount:" + shoalNS + ":shoal-" + account
		client, err := kubernetes.NewForConfig(config)
		succeed(t, err)
		pods := client.CoreV1().Pods(shoalNS)
		for _, part := range [][]string{nil, {"status"}} {
			_, err := pods.Patch(within(t), peer.Name, types.MergePatchType, patch, metav1.PatchOptions{}, part...)
			if !strings.Contains(fmt.Sprint(err), refusal) {
				t.Errorf("the %s patches the Pod %v: %v, want %q", account, part, err, refusal)
			}
		}
	}
}

// admitVolume tries a Pod with a volume. It returns "admitted", "warned", "denied", or an unexpected answer.
func (s *server) admitVolume(t *testing.T, namespace string, volume corev1.VolumeSource) string {
	t.Helper()
	var warnings strings.Builder
	config := s.control.Config()
	config.WarningHandler = rest.NewWarningWriter(&warnings, rest.WarningWriterOptions{})
	client, err := kubernetes.NewForConfig(config)
	succeed(t, err)
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "server"}, Spec: corev1.PodSpec{
		Containers: []corev1.Container{{Name: "server", Image: "server"}},
		Volumes:    []corev1.Volume{{Name: "scratch"}, {Name: "model", VolumeSource: volume}},
	}}
	_, err = client.CoreV1().Pods(namespace).Create(within(t), pod, metav1.CreateOptions{DryRun: []string{"All"}})
	const advice = "Mount the model's claim"
	switch {
	case err == nil && warnings.Len() == 0:
		return "admitted"
	case err == nil && strings.Contains(warnings.String(), advice):
		return "warned"
	case err != nil && warnings.Len() == 0 && strings.Contains(err.Error(), advice):
		return "denied"
	}
	return fmt.Sprint(err, warnings.String())
}
