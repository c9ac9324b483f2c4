package e2e

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/shoal-project/shoal/test/cluster"
)

const tenantNS = "team-a"

// TestGovernedCluster: policies demand labels, annotations and limits, Pods get a sidecar, and the API server cannot
// reach Pods. Shoal is installed as docs/cluster-rules.md says, serves a tenant, and is upgraded and uninstalled.
func TestGovernedCluster(t *testing.T) {
	if !full {
		t.Skip("run make e2e-full")
	}
	overlap(t)
	u := newFirstUser(t, 2)
	u.importShoal()
	importReader(t, u.cluster.Nodes...)
	model := newModel("governed", 4<<20)
	u.hub.Commit("Acme/Tiny", model.files)
	tenant := u.newTenant()
	u.govern()

	page, err := os.ReadFile(filepath.Join(root, "docs/cluster-rules.md"))
	must(t, err)
	example := filepath.Join(t.TempDir(), "rules.yaml")
	must(t, os.WriteFile(example, []byte(codeBlocks(string(page), "yaml")[0]), 0o600))
	const limits = "--values=charts/shoal/platforms/limits.yaml"
	u.isHealthy("--probe", limits, "--values", example, "--values", u.file(map[string]any{"peer": map[string]any{"keepFree": "1GiB"}}))
	byName := map[string]any{"namespaces": []string{tenantNS}, "enforce": true, "huggingFaceEndpoint": u.hub.HuggingFace}
	u.run("helm", "install", "shoal", "charts/shoal", "--namespace", shoalNS, "--create-namespace", room, "--wait", "--timeout=5m",
		limits, "--values", example, "--set=forwarder.enabled=false",
		"--values", u.file(map[string]any{"byName": byName}))

	steps := []struct {
		name string
		test func(u, tenant firstUser)
	}{
		{"Forwarder", func(u, tenant firstUser) {
			u.expect(tenant.fails("kubectl", "create", "--filename", u.file(governedPod("refused", "hf://Acme/Tiny"))), "standby.shoal.dev")
			operator := u.advisee()
			operator.Upgrade = func(flags ...string) {
				u.run(append([]string{"helm", "upgrade", "shoal", "charts/shoal", "--namespace", shoalNS, "--reset-then-reuse-values", "--wait"}, flags...)...)
			}
			operator.Follow("set forwarder.enabled=true")
			u.isHealthy()
		}},
		{"Tenant", func(_, tenant firstUser) {
			tenant.readsBesideSidecar("first", "hf://Acme/Tiny", model)
			tenant.run("kubectl", "create", "--filename", u.file(governedPod("waiting", "hf://Acme/Missing")))
			tenant.followsEvents("first", "waiting")
		}},
		{"Placeholder", func(u, tenant firstUser) { u.testGovernedPlaceholder(tenant) }},
		{"NodeServices", func(u, _ firstUser) { u.testNodeServices() }},
		{"Upgrade", func(u, tenant firstUser) {
			u.upgrade(map[string]any{
				"hub":       map[string]any{"packer": "job"},
				"claims":    map[string]any{"labels": map[string]string{"tier": "cold"}},
				"forwarder": map[string]any{"ports": map[string]int{"webhook": 9443, "standby": 9444, "controller": 9445}},
			})
			u.run("kubectl", "wait", "--namespace", tenantNS, "pvc/"+claimOfHubModel("Acme/Tiny"), "--for=jsonpath={.metadata.labels.tier}=cold")
			second := newModel("packed in a Job", 4<<20)
			u.hub.Commit("Acme/Second", second.files)
			tenant.readsBesideSidecar("again", "hf://Acme/Tiny", model)
			tenant.readsBesideSidecar("second", "hf://Acme/Second", second)
		}},
		{"Uninstall", func(u, tenant firstUser) {
			tenant.run("kubectl", "delete", "pods", "--all")
			u.run("helm", "uninstall", "shoal", "--namespace", shoalNS, "--wait")
			u.expect(u.run("kubectl", "events", "--namespace", shoalNS, "--for=job/shoal-uninstall"), "restored: 2")
		}},
	}
	for _, step := range steps {
		if !t.Run(step.name, func(t *testing.T) { step.test(u.in(t), tenant.in(t)) }) {
			return
		}
	}
}

// govern applies the cluster's rules, and waits until they hold.
func (u firstUser) govern() {
	api, err := url.Parse(u.cluster.Config().Host)
	must(u.t, err)
	for _, n := range u.cluster.Nodes {
		u.run(n.Inside("nft", "table ip overlay { chain forward { type filter hook forward priority -10; "+
			"ip saddr "+api.Hostname()+" ct state new reject; }; }")...)
	}
	u.run("kubectl", "apply", "--filename", "test/e2e/testdata/governed.yaml")
	u.await(func() error {
		unlabelled, unlimited := governedPod("probe", ""), governedPod("probe", "")
		unlabelled.Labels, unlimited.Spec.Containers[0].Resources = nil, corev1.ResourceRequirements{}
		_, noLabel := u.tryPod(unlabelled)
		_, noLimit := u.tryPod(unlimited)
		pod, err := u.tryPod(governedPod("probe", ""))
		if err != nil || noLabel == nil || noLimit == nil || len(pod.Spec.Containers) != 2 {
			return errors.Join(errors.New("the policies are not active"), err)
		}
		return nil
	})
}

// newTenant returns a user who has only the role admin in a new namespace.
func (u firstUser) newTenant() firstUser {
	u.run("kubectl", "create", "namespace", tenantNS)
	u.run("kubectl", "create", "rolebinding", "tenant", "--namespace", tenantNS, "--clusterrole=admin", "--user=tenant")
	config, err := clientcmd.LoadFromFile(u.cluster.Kubeconfig(cluster.Admin))
	must(u.t, err)
	current := config.Contexts[config.CurrentContext]
	current.Namespace, config.AuthInfos[current.AuthInfo].Impersonate = tenantNS, "tenant"
	file := filepath.Join(u.t.TempDir(), "kubeconfig")
	must(u.t, clientcmd.WriteToFile(*config, file))
	own := *u.installation
	own.env = append(slices.Clone(own.env), "KUBECONFIG="+file)
	u.installation = &own
	return u
}

// governedPod returns an annotated Pod of the tenant that meets the rules.
func governedPod(name, annotation string) *corev1.Pod {
	pod := annotated(tenantNS, name, annotation)
	pod.APIVersion, pod.Kind, pod.Spec.Tolerations = "v1", "Pod", nil
	pod.Labels, pod.Annotations["owner"] = map[string]string{"team": "a"}, "team-a@example.com"
	pod.Spec.Containers[0].Resources.Limits = corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("128Mi")}
	return pod
}

// readsBesideSidecar starts an annotated Pod, and checks what its container reads. The Pod itself never ends.
func (u firstUser) readsBesideSidecar(name, annotation string, model *sample) {
	pod := governedPod(name, annotation)
	container := pod.Spec.Containers[0].Name
	u.run("kubectl", "create", "--filename", u.file(pod))
	u.run("kubectl", "wait", "pod/"+name, "--timeout=3m",
		fmt.Sprintf(`--for=jsonpath={.status.containerStatuses[?(@.name==%q)].state.terminated.exitCode}=0`, container))
	read := u.run("kubectl", "logs", name, "--container", container)
	for file, content := range model.files {
		u.expect(read, fmt.Sprintf("%x %s\n", sha256.Sum256(content), file))
	}
}

// readingCommand matches the commands in an Event that change nothing.
var readingCommand = regexp.MustCompile("See `([^`]+)`")

// followsEvents runs the reading commands in the Events of Pods, one of which waits for the model Acme/Missing.
func (u firstUser) followsEvents(pods ...string) {
	var events string
	u.await(func() error {
		events = ""
		for _, pod := range pods {
			events += u.run("kubectl", "get", "events", "--field-selector=involvedObject.name="+pod,
				`--output=jsonpath={range .items[*]}{.type} {.message}{"\n"}{end}`)
		}
		isAdvice := func(line string) bool { return strings.HasPrefix(line, "Warning") && readingCommand.MatchString(line) }
		if !slices.ContainsFunc(strings.Split(events, "\n"), isAdvice) {
			return fmt.Errorf("no warning names a command:\n%s", events)
		}
		return nil
	})
	var answers string
	for _, found := range readingCommand.FindAllStringSubmatch(events, -1) {
		argv := strings.Fields(strings.Replace(found[1], "shoal ", "bin/shoal ", 1))
		out, err := u.command(within(u.t), argv...).CombinedOutput()
		u.t.Logf("$ %s\n%s", found[1], out)
		if strings.Contains(strings.ToLower(string(out)), "forbidden") || len(out) == 0 {
			u.t.Errorf("the tenant cannot run %s: %v", found[1], err)
		}
		answers += string(out)
	}
	u.expect(answers, "Acme/Missing", "status 40")
	u.expect(u.run("kubectl", "get", "mdist"), claimOfHubModel("Acme/Tiny"))
	u.expect(u.fails("kubectl", "get", "mdist", "--all-namespaces"), "Forbidden")
	u.expect(u.fails("kubectl", "delete", "mdist", "--all"), "Forbidden")
}

// testGovernedPlaceholder: a Pod that fits on no node gets a placeholder, or hears why not.
func (u firstUser) testGovernedPlaceholder(tenant firstUser) {
	u.upgrade(map[string]any{"placeholders": map[string]any{"allowSidecars": false}})
	pod := governedPod("large", "hf://Acme/Tiny")
	pod.Labels["shoal.dev/schedule"] = "required"
	pod.Spec.Containers[0].Resources.Limits["nvidia.com/gpu"] = resource.MustParse("1")
	tenant.run("kubectl", "create", "--filename", u.file(pod))
	u.await(func() error {
		if events := tenant.run("kubectl", "events", "--for=pod/large"); !strings.Contains(events, "placeholders.allowSidecars=true") {
			return fmt.Errorf("the Pod does not hear why it has no placeholder:\n%s", events)
		}
		return nil
	})
	u.upgrade(map[string]any{"placeholders": map[string]any{"allowSidecars": true}})
	u.await(func() error {
		list, err := u.client.CoreV1().Pods(shoalNS).List(within(u.t), metav1.ListOptions{LabelSelector: "app.kubernetes.io/component=placeholder"})
		if err != nil || len(list.Items) != 1 || len(list.Items[0].Spec.Containers) != 2 {
			return errors.Join(errors.New("there is no placeholder with a sidecar"), err)
		}
		return nil
	})
	tenant.run("kubectl", "delete", "pod", "large")
}
