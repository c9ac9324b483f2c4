package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"
)

// prometheusProgram returns the path of one of Prometheus' programs.
func prometheusProgram(t *testing.T, name string) string {
	t.Helper()
	if !full {
		t.Skip("run make e2e-full")
	}
	if os.Getenv("SHOAL_PROMETHEUS") == "" {
		t.Fatal("SHOAL_PROMETHEUS is not set: run make e2e-full")
	}
	return filepath.Join(os.Getenv("SHOAL_PROMETHEUS"), name)
}

// TestAlerts: promtool shows each alert firing and staying quiet, and each has a section in the manual.
func TestAlerts(t *testing.T) {
	out, err := exec.CommandContext(within(t), prometheusProgram(t, "promtool"), "test", "rules", "testdata/alerts_test.yaml").CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	read := func(name string, into any) {
		raw, err := os.ReadFile(name)
		must(t, errors.Join(err, yaml.Unmarshal(raw, into)))
	}
	var rules struct {
		Groups []struct{ Rules []struct{ Alert string } }
	}
	var tests struct {
		Tests []struct {
			Cases []struct {
				Alertname string
				Alerts    []json.RawMessage `json:"exp_alerts"`
			} `json:"alert_rule_test"`
		}
	}
	read(filepath.Join(root, "charts/shoal/files/alerts.yaml"), &rules)
	read("testdata/alerts_test.yaml", &tests)
	covered := map[string]bool{}
	for _, test := range tests.Tests {
		for _, c := range test.Cases {
			covered[fmt.Sprint(c.Alertname, len(c.Alerts) > 0)] = true
		}
	}
	manual, err := os.ReadFile(filepath.Join(root, "docs/monitoring.md"))
	must(t, err)
	for _, rule := range rules.Groups[0].Rules {
		if !covered[rule.Alert+"true"] || !covered[rule.Alert+"false"] || !strings.Contains(string(manual), "\n### "+rule.Alert+"\n") {
			t.Errorf("%s needs a test in which it fires, one in which it is quiet, and a section in docs/monitoring.md", rule.Alert)
		}
	}
}

// metaLabel returns the label under which Prometheus' discovery has something about a Pod.
func metaLabel(name string) string {
	return "__meta_kubernetes_pod_" + strings.NewReplacer(".", "_", "/", "_", "-", "_").Replace(name)
}

// discover returns a target for each port of the Pods. Debian's Prometheus is built without the discovery for Kubernetes.
func discover(pods []corev1.Pod) (targets []map[string]any) {
	for _, pod := range pods {
		for _, port := range pod.Spec.Containers[0].Ports {
			labels := map[string]string{metaLabel("container_port_name"): port.Name, metaLabel("node_name"): pod.Spec.NodeName}
			for name, value := range pod.Labels {
				labels[metaLabel("label_"+name)] = value
			}
			targets = append(targets, map[string]any{"targets": []string{fmt.Sprint(pod.Status.PodIP, ":", port.ContainerPort)}, "labels": labels})
		}
	}
	return targets
}

// scrapeConfig returns what the Prometheus Operator makes of the chart's PodMonitor.
func scrapeConfig(t *testing.T, podMonitor string, pods []corev1.Pod) map[string]any {
	t.Helper()
	var monitor struct {
		Spec struct {
			Selector            struct{ MatchLabels map[string]string }
			PodMetricsEndpoints []struct {
				Port        string
				Relabelings []struct {
					Action, TargetLabel, Replacement string
					SourceLabels                     []string
				}
			}
		}
	}
	must(t, yaml.Unmarshal([]byte(podMonitor), &monitor))
	endpoint := monitor.Spec.PodMetricsEndpoints[0]
	keep := func(label, value string) map[string]any {
		return map[string]any{"action": "keep", "source_labels": []string{metaLabel(label)}, "regex": value}
	}
	rules := []map[string]any{keep("container_port_name", endpoint.Port)}
	for label, value := range monitor.Spec.Selector.MatchLabels {
		rules = append(rules, keep("label_"+label, value))
	}
	for _, r := range endpoint.Relabelings {
		rule := map[string]any{"action": r.Action, "target_label": r.TargetLabel, "source_labels": r.SourceLabels}
		if r.Replacement != "" {
			rule["replacement"] = r.Replacement
		}
		rules = append(rules, rule)
	}
	return map[string]any{"job_name": "podMonitor/shoal", "static_configs": discover(pods), "relabel_configs": rules}
}

// TestMonitoring: Prometheus runs on one node, and scrapes all components over the network. Each query of the dashboard has
// an answer, and no alert is pending until a model fails.
// The targets are derived from the PodMonitor and the Pods. Neither the operator nor Grafana runs.
func TestMonitoring(t *testing.T) {
	overlap(t)
	program := prometheusProgram(t, "prometheus")
	w, s := newWorld(t), newSample(t, 1, nil)
	c, client := addCluster(t, w, "one", 2)
	i := newInstallation(t, c, client)
	i.prepare()
	importReader(t, c.Nodes...)
	s.secrets(i)
	i.install(map[string]any{
		"cluster": map[string]any{"region": "cn-hangzhou"}, "hub": map[string]any{"reach": s.reach}, "mirror": map[string]any{"reach": s.reach},
		"metrics": map[string]any{"enabled": true, "dashboard": true},
	})
	i.run("kubectl", "wait", "--for=condition=Ready", "--namespace", shoalNS, "pod/shoal-registry-0", "--timeout=3m")
	pods, err := client.CoreV1().Pods(shoalNS).List(within(t), metav1.ListOptions{})
	must(t, err)
	render := func(value string) string {
		return i.run("helm", "template", "shoal", "charts/shoal", "--show-only=templates/monitoring.yaml", "--set=metrics.enabled=true,metrics."+value+"=true")
	}
	var rules struct{ Spec json.RawMessage }
	must(t, yaml.Unmarshal([]byte(render("alerts")), &rules))
	config := i.file(map[string]any{
		"global": map[string]any{"scrape_interval": "1s", "evaluation_interval": "1s"}, "rule_files": []string{i.file(rules.Spec)},
		"scrape_configs": []any{scrapeConfig(t, render("podMonitor"), pods.Items)},
	})
	const address = "127.0.0.1:9090" // in the node's own network
	node := c.Nodes[0]
	web := &http.Client{Transport: &http.Transport{DialContext: node.Dial}}
	defer web.CloseIdleConnections()
	listens := func(context.Context) error {
		response, err := web.Get("http://" + address + "/-/ready")
		if err == nil && response.Body.Close() == nil && response.StatusCode != http.StatusOK {
			err = errors.New(response.Status)
		}
		return err
	}
	server, err := node.Start(within(t), "prometheus", listens, program,
		"--config.file="+config, "--storage.tsdb.path="+t.TempDir(), "--web.listen-address="+address)
	must(t, err)
	defer server.Stop()
	answers := func(query string) {
		t.Helper()
		i.await(func() error {
			response, err := web.Get("http://" + address + "/api/v1/query?" + url.Values{"query": {query}}.Encode())
			if err != nil {
				return err
			}
			defer response.Body.Close()
			var answer struct {
				Error string
				Data  struct {
					Result []struct{ Value [2]json.RawMessage }
				}
			}
			must(t, json.NewDecoder(response.Body).Decode(&answer))
			if len(answer.Data.Result) == 0 || string(answer.Data.Result[0].Value[1]) == `"NaN"` {
				return fmt.Errorf("%s has no data %s", query, answer.Error)
			}
			t.Logf("%s = %s", query, answer.Data.Result[0].Value[1])
			return nil
		})
	}
	answers(`sum(up{job="shoal"}) == 6 and count(count by (component) (up)) == 5`)

	s.putModel("watched", 24<<20)
	i.apply(fmt.Sprintf(preloadedEverywhere, "watched"))
	i.run("kubectl", "wait", "--for=condition=Preloaded", "mdist/watched", "--timeout=3m")
	run(t, client, reader("reader", node.Name, claim("watched")), true)
	var dashboard struct {
		Panels []struct{ Targets []struct{ Expr string } }
	}
	must(t, json.Unmarshal([]byte(i.run("kubectl", "get", "configmaps", "--namespace", shoalNS, "--selector=grafana_dashboard=1",
		`--output=jsonpath={.items[0].data.shoal\.json}`)), &dashboard))
	if len(dashboard.Panels) == 0 {
		t.Fatal("the dashboard has no panels")
	}
	for _, panel := range dashboard.Panels {
		for _, target := range panel.Targets {
			answers(strings.NewReplacer("$__rate_interval", "1m", "$__range", "1h").Replace(target.Expr))
		}
	}
	answers(`shoal_model_nodes{model="default.watched", state="in_memory"} == 2`)
	answers(`sum(shoal_peer_volume_wait_seconds_count) == 1`)
	// Two nodes got the model, and it left the registry once.
	answers(`0.9 < (sum(shoal_mirror_spared_bytes_total) + sum(shoal_peer_received_bytes_total{from="peers"})) / sum(shoal_model_bytes) < 1.2`)
	answers(`absent(ALERTS)`)

	i.apply(strings.Replace(fmt.Sprintf(preloadedEverywhere, "broken"), "secret: access", "secret: missing", 1))
	answers(`ALERTS{alertname="ShoalModelHeld", model="default.broken"}`)
	i.run("kubectl", "delete", "mdist", "broken")
	answers(`absent(shoal_model_state{model="default.broken"})`)

	for _, pod := range pods.Items {
		for path, want := range map[string]int{"/metrics": 200, "/status": 404, "/readyz": 404, "/debug/pprof/": 404} {
			response, err := web.Get("http://" + pod.Status.PodIP + ":7078" + path)
			must(t, err)
			if response.Body.Close(); response.StatusCode != want {
				t.Errorf("%s of %s: %s", path, pod.Name, response.Status)
			}
		}
	}
}
