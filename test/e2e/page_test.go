package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"k8s.io/client-go/tools/clientcmd"

	"github.com/shoal-project/shoal/internal/testkit/browser"
	"github.com/shoal-project/shoal/internal/testkit/osstest"
	"github.com/shoal-project/shoal/internal/text/words"
	"github.com/shoal-project/shoal/test/cluster"
)

// watcher is somebody who looks at a hub with three nodes and a member with one.
type watcher struct {
	*installation
	browser *browser.Browser
	sample  *sample
	url     string
}

// TestPage uses shoal dashboard and shoal status --nodes on real clusters. With SHOAL_SCREENSHOTS, it writes pictures there.
// Chromium shows a hub and a member: numbers during a transfer, failures, rights, and lost connections.
func TestPage(t *testing.T) {
	b := browser.Start(t)
	w, s := newWorld(t), newSample(t, 1, nil)
	add := func(name string, nodes int, values map[string]any) *installation {
		c, client := addCluster(t, w, name, nodes)
		i := newInstallation(t, c, client)
		for k, n := range c.Nodes { // disks of different sizes
			i.run(n.Inside("/bin/sh", "-ec", fmt.Sprintf("mkdir /var/lib/shoal; mount -t tmpfs -o size=%dM models /var/lib/shoal", 400-140*k))...)
		}
		i.prepare()
		s.secrets(i)
		values["cluster"] = map[string]any{"name": name, "region": "cn-hangzhou"}
		values["registry"], values["peer"] = map[string]any{"enabled": false}, map[string]any{"extraArgs": []string{"--keep-free=8MiB"}}
		values["mirror"] = map[string]any{"upstreams": []any{
			map[string]any{"name": hangzhouHost, "address": s.reach[hangzhouHost], "secret": "pull", "rate": "3MiB"},
		}}
		i.install(values)
		return i
	}
	s.serve(t, beijingHost, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusForbidden)
		fmt.Fprintf(w, `{"errors":[{"code":"DENIED","message":%q}]}`, registryMarkup)
	}))
	hub := add("east", 3, map[string]any{"hub": map[string]any{"reach": s.reach}})
	west := add("west", 1, map[string]any{"hub": map[string]any{"enabled": false}})
	contexts := joinKubeconfigs(t, map[string]string{"east": hub.cluster.Kubeconfig(cluster.Admin), "west": west.cluster.Kubeconfig(cluster.Admin)})
	hub.run("bin/shoal", "cluster", "add", "west", "--kubeconfig", contexts, "--context", "west", "--hub-context", "east", "--region", "cn-hangzhou")
	importReader(t, hub.cluster.Nodes[0])

	u := watcher{installation: hub, browser: b, sample: s}
	u.url = u.dashboard("--kubeconfig", contexts, "--context", "east")
	u.add("bge-small", 6<<20)
	u.add("whisper-base", 12<<20)
	b.Open(u.url)
	b.Shows("#answers", "2 models, 4 nodes", "8 in memory", "Nothing")
	b.Photograph("idle")

	t.Run("Transfer", func(t *testing.T) { u.in(t).followTransfer() })
	t.Run("OnNoNode", func(t *testing.T) { u.in(t).followFirstPod() })
	t.Run("Failures", func(t *testing.T) { u.in(t).seeFailures() })
	t.Run("Rights", func(t *testing.T) { u.in(t).lackRights() })

	b.Open(u.dashboard("--kubeconfig", contexts, "--context", "west")) // a member has no ModelDistributions
	b.Shows("#models", "default.bge-small", "Ready", "1 of 1 node has")

	b.Open(u.url)
	const bge = "#models tr[data-key='default.bge-small']"
	b.Shows(bge+" .label.good", "Ready")
	west.run("kubectl", "patch", "--namespace", shoalNS, "daemonset/shoal-peer", "--patch", `{"spec":{"template":{"spec":{"nodeSelector":{"no":"node"}}}}}`)
	b.Shows(bge, "Ready, needs help", "1 unknown", "1 node has stopped reporting")
	b.Photograph("silent")
	west.run("kubectl", "scale", "--namespace", shoalNS, "deployment/shoal-controller", "--replicas=0")
	b.Shows("#notices", "Cluster west: the controller does not answer")
	b.Shows("#live", "Incomplete")
	b.Shows("#answers", "Not all copies are known")
	b.Shows(bge, "as last reported")
	if text := b.Text("#models"); strings.Contains(text, "arriving") {
		t.Errorf("nothing is known to arrive: %s", text)
	}
	if green := b.Text("main .good"); green != "" {
		t.Errorf("a cluster cannot be asked, but this is green: %s", green)
	}
	b.Photograph("cluster-down")
	if nodes := b.Text("#nodes"); strings.Contains(nodes, west.cluster.Nodes[0].Name) || !strings.Contains(nodes, hub.cluster.Nodes[0].Name) {
		t.Errorf("only the member's nodes should be gone: %s", nodes)
	}
	hub.expect(hub.run("bin/shoal", "status", "bge-small", "--nodes"), hub.cluster.Nodes[0].Name, "Nodes of cluster west may be missing")
	must(t, hub.cluster.ControlPlane.Stop())
	b.Shows("#notices", "cannot connect to the cluster")
	b.Shows("#live", "No data")
	if text := b.Text("main"); strings.Contains(text, "bge-small") {
		t.Errorf("the page has old models: %s", text)
	}
}

const registryMarkup = `<img src=x onerror=alert(1)><b>denied</b>`

// in returns the same watcher for a subtest.
func (u watcher) in(t *testing.T) watcher {
	i := *u.installation
	i.t, u.installation, u.browser = t, &i, u.browser.In(t)
	return u
}

// dashboard starts shoal dashboard, and returns the address of its page.
func (u watcher) dashboard(args ...string) string {
	return browser.ServePage(u.t, u.command(u.t.Context(), append([]string{"bin/shoal", "dashboard", "--open=false"}, args...)...))
}

// add applies a ModelDistribution that all nodes preload.
func (u watcher) add(name string, size int) {
	u.sample.putModel(name, size)
	u.apply(fmt.Sprintf(preloadedEverywhere, name))
}

// putModel writes a model with one file to the folder of preloadedEverywhere.
func (s *sample) putModel(name string, size int) {
	content := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{name[0], byte(len(name))}).Read(content) // never fails
	s.oss.Put(sampleBucket, name+"/weights.bin", osstest.Bytes(content))
}

// nodeRow is a node in the output of shoal status --nodes --json.
type nodeRow struct {
	Node, State  string
	Bytes, Total int64
}

func (i *installation) nodesOf(model string) map[string]nodeRow {
	i.t.Helper()
	var status struct{ Nodes []nodeRow }
	must(i.t, json.Unmarshal([]byte(i.run("bin/shoal", "status", model, "--nodes", "--json")), &status))
	rows := map[string]nodeRow{}
	for _, n := range status.Nodes {
		rows[n.Node] = n
	}
	return rows
}

// followTransfer compares the page with shoal status --nodes and with the node's own report, while bytes arrive. Each
// number has to lie between an earlier and a later one of the others.
func (u watcher) followTransfer() {
	t, b, node := u.t, u.browser, u.cluster.Nodes[0]
	reported := func() (bytes int64) {
		var report struct {
			Models []struct {
				Name  string
				Bytes int64
			}
		}
		must(t, json.Unmarshal([]byte(u.run(node.Inside("curl", "--silent", "http://127.0.0.1:7079/status")...)), &report))
		for _, m := range report.Models {
			if m.Name == "default.qwen3-mini" {
				bytes = m.Bytes
			}
		}
		return bytes
	}
	u.add("qwen3-mini", 72<<20)
	b.Shows("#transfers", node.Name+" east default/qwen3-mini v1", "MiB/s", "from peers", "west")
	before := u.nodesOf("qwen3-mini")[node.Name]
	least := max(before.Bytes, reported(), 24<<20)
	var shown struct {
		Bytes, Total int64
		Text         string
	}
	b.Until(func() error {
		raw := browser.Eval[json.RawMessage](b, `(row => ({Bytes: row?.querySelector("progress").value, Total: row?.querySelector("progress").max,
			Text: row?.innerText}))(document.querySelector("#transfers tr[data-key='east/" + arguments[0] + "/default.qwen3-mini']"))`, node.Name)
		if must(t, json.Unmarshal(raw, &shown)); shown.Bytes < least {
			return fmt.Errorf("the page shows %+v, and the node has %d bytes", shown, least)
		}
		return nil
	})
	after := u.nodesOf("qwen3-mini")[node.Name]
	t.Logf("bytes on %s: %d by the API, then %d on the page, then %d by the API", node.Name, before.Bytes, shown.Bytes, after.Bytes)
	if before.State != "arriving" || shown.Bytes > after.Bytes || shown.Bytes > reported() || shown.Total != after.Total {
		t.Errorf("the page shows %+v, between %+v and %+v", shown, before, after)
	}
	u.expect(shown.Text, words.Bytes(shown.Bytes)+" of "+words.Bytes(after.Total))
	b.Photograph("busy")
	t.Logf("$ shoal status qwen3-mini --nodes\n%s", u.run("bin/shoal", "status", "qwen3-mini", "--nodes"))

	server := reader("server", node.Name, claim("qwen3-mini"))
	server.Spec.Containers[0].Args = []string{"serve"}
	run(t, u.client, server, false)
	b.Open(u.url + "?model=default.qwen3-mini")
	b.Shows("#models tr[data-key='default.qwen3-mini']", "v1", "4 in memory", "MiB from the registry", "MiB from peers")
	b.Shows("#way", "4 of 4 nodes have it on disk", "1 Pod has mounted it")
	b.Shows("#way .says", strings.TrimSpace(u.run("bin/shoal", "explain", "qwen3-mini")))
	for name, row := range u.nodesOf("qwen3-mini") {
		b.Shows("#nodes tr[data-key$='/"+name+"'] td[title='"+row.State+"']", "●")
	}
}

// followFirstPod: a model without a preload is Ready, but on no node until a Pod in the hub's cluster asks for it. The
// view of that node then has what shoal status has.
func (u watcher) followFirstPod() {
	const row = "#models tr[data-key='default.lazy']"
	b, node := u.browser, u.cluster.Nodes[1].Name
	importReader(u.t, u.cluster.Nodes[1])
	u.sample.putModel("lazy", 2<<20)
	u.apply(strings.Replace(fmt.Sprintf(preloadedEverywhere, "lazy"), ", preloadConfig: {nodeSelector: {nodegroup: dev}}", "", 1))
	b.Open(u.url + "?model=default.lazy")
	b.Shows(row+" .label.plain", "Ready, on no node")
	b.Shows("#way .unused", "Nodes unused", "No node has it", "Pods unused")
	b.Photograph("on-no-node")

	server := reader("lazy", node, claim("lazy"))
	server.Spec.Containers[0].Args = []string{"serve"}
	run(u.t, u.client, server, false)
	b.Shows(row+" .label.good", "Ready")
	b.Shows(row, "1 now")
	b.Open(browser.Eval[string](b, `document.querySelector("#nodes tr[data-key='east/" + arguments[0] + "'] a").href`, node))
	b.Shows("#node", "Node "+node+" in east", "of 260MiB", "default/bge-small v1")
	b.Until(func() error {
		shown, printed := b.Text("#node tr[data-key='default.lazy'] td"), u.run("bin/shoal", "status", "node/"+node)
		if !strings.HasSuffix(shown, "1 now") || !strings.Contains(strings.Join(strings.Fields(printed), " "), "lazy "+shown) {
			return fmt.Errorf("the page shows %q, and shoal status prints:\n%s", shown, printed)
		}
		return nil
	})
	b.Photograph("cluster-node")

	b.Open(u.url + "?node=west-n1")
	b.Shows("#node", "Node west-n1 in west", "default/qwen3-mini")
	if text := b.Text("#node"); strings.Contains(text, "lazy") {
		u.t.Errorf("the member's node has a model that no Pod there has asked for: %s", text)
	}
}

// seeFailures: the smallest disk has no room for a model, and a registry refuses another one with markup.
func (u watcher) seeFailures() {
	b, small := u.browser, u.cluster.Nodes[2].Name
	u.add("gemma-small", 30<<20)
	b.Open(u.url + "?model=default.gemma-small")
	b.Shows("#way .blocked", "Nodes blocked", small, "no room for the model")
	b.Shows("#answers", "1 model needs help default/gemma-small: "+small, "Which disk fills next? "+small)
	b.Shows("#models tr[data-key='default.gemma-small']", "3 in memory, 1 failed")
	b.Photograph("failing")
	u.expect(u.run("bin/shoal", "status", "gemma-small", "--nodes"), small, "failed", "no room for the model")

	u.sample.putModel("refused", 1<<10)
	u.run("kubectl", "create", "secret", "docker-registry", "beijing", "--docker-server="+beijingHost, "--docker-username=u", "--docker-password=p")
	u.apply(strings.NewReplacer("cn-hangzhou}}]", "cn-beijing}}]", "push-secret", "beijing").Replace(fmt.Sprintf(preloadedEverywhere, "refused")))
	b.Open(u.url + "?model=default.refused")
	b.Shows("#way .blocked", registryMarkup)
	if browser.Eval[bool](b, `document.querySelector("main img") !== null`) {
		u.t.Error("the registry's markup has become an element")
	}
}

// readWithoutNodes: a user who may read models, but is no viewer, gets the counts of their status, and no other figure.
func (u watcher) readWithoutNodes(kubeconfig string) {
	b := u.browser
	u.run("kubectl", "create", "rolebinding", "reader", "--clusterrole=shoal-model-reader", "--user=guest")
	u.prints("yes", "auth", "can-i", "list", "modeldistributions", "--as=guest")
	b.Open(u.dashboard("--kubeconfig", kubeconfig, "--namespace=default"))
	b.Shows("#models tr[data-key='default.qwen3-mini']", "as last reported ? ?") // its Pods and its last use
	b.Shows("#models tr[data-key='default.lazy']", "not known")
	b.Shows("body", "Live", "Not all copies are known")
	if green := b.Text("main .good"); green != "" {
		u.t.Errorf("no node is known, but this is green: %s", green)
	}
	b.Photograph("no-viewer")
	u.run("kubectl", "delete", "rolebinding", "reader")
}

// lackRights gives a user more and more rights, and then takes them away while the page is open.
func (u watcher) lackRights() {
	t, b := u.t, u.browser
	config, err := clientcmd.LoadFromFile(u.cluster.Kubeconfig(cluster.Admin))
	must(t, err)
	config.AuthInfos[cluster.Admin].Impersonate, config.Contexts[config.CurrentContext].Namespace = "guest", "team"
	guest := filepath.Join(t.TempDir(), "kubeconfig")
	must(t, clientcmd.WriteToFile(*config, guest))
	hides := func(names ...string) {
		t.Helper()
		b.Until(func() error {
			page := browser.Eval[string](b, "document.body.innerHTML")
			for _, name := range names {
				if strings.Contains(page, name) {
					return errors.New("the guest sees " + name)
				}
			}
			return nil
		})
	}
	node := u.cluster.Nodes[0].Name
	u.expect(u.fails("bin/shoal", "dashboard", "--kubeconfig", guest), "nothing to show", "forbidden", "shoal-viewer")

	u.run("kubectl", "create", "namespace", "team")
	u.apply(strings.Replace(fmt.Sprintf(preloadedEverywhere, "own"), "{name: own}", "{name: own, namespace: team}", 1))
	u.run("kubectl", "create", "role", "models", "--namespace=team", "--verb=get,list", "--resource=modeldistributions")
	u.run("kubectl", "create", "rolebinding", "models", "--namespace=team", "--role=models", "--user=guest")
	u.prints("yes", "auth", "can-i", "list", "modeldistributions", "--namespace=team", "--as=guest")
	u.readWithoutNodes(guest)
	b.Open(u.dashboard("--kubeconfig", guest))
	b.Shows("main", "team/own", "only those of the namespace team", "you may not see the nodes")
	hides("bge-small", node)
	u.expect(u.fails("bin/shoal", "status", "own", "--nodes", "--kubeconfig", guest), "shoal-viewer")

	u.run("kubectl", "create", "clusterrolebinding", "guest", "--clusterrole=shoal-viewer", "--user=guest")
	u.run("kubectl", "delete", "rolebinding/models", "--namespace=team") // the ClusterRole alone is enough
	b.Shows("main", "default/bge-small", node, "west-n1")
	b.Shows("#models tr[data-key='default.qwen3-mini']", "1 now", "from peers")
	b.Open(browser.Eval[string](b, `document.querySelector("#nodes tbody a").href`))
	b.Shows("#node", "Node "+node, "default/qwen3-mini v1")
	b.Photograph("viewer")
	u.expect(u.fails("kubectl", "create", "token", "shoal-viewer", "--namespace", shoalNS, "--as=guest"), "only for the audience")
	// Who reaches the controller's port in another way needs the token, too.
	u.fails("kubectl", "get", "--raw", "/api/v1/namespaces/"+shoalNS+"/services/https:shoal-controller:7074/proxy/v1/nodes")

	u.run("kubectl", "delete", "clusterrolebinding/guest")
	b.Shows("#notices", "forbidden", "you may not see the nodes")
	hides("bge-small", "team/own", node)
}
