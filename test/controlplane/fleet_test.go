package controlplane

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/shoal-project/shoal/api/v1alpha1"
)

// TestFleet: shoal cluster add, list and remove with a hub and two clusters.
func TestFleet(t *testing.T) {
	s := newSurroundings(t)
	a, b := newServer(t), newMemberServer(t)
	c := &commands{server: &server{kubeconfig: contexts(t, map[string]*server{"hub": s.server, "beijing-1": a, "b": b})}, binary: s.binary}
	run := func(want string, args ...string) {
		t.Helper()
		out, stderr, code := c.run(t, "", append([]string{"cluster"}, args...)...)
		if code != 0 || !strings.Contains(out, want) {
			t.Errorf("shoal cluster %v: exit code %d\n%s%s\nwant: %s", args, code, out, stderr, want)
		}
		if strings.Contains(out+stderr, "eyJ") { // which begins a JWT
			t.Errorf("shoal cluster %v prints a token", args)
		}
	}
	refuse := func(want string, args ...string) {
		t.Helper()
		c.fails(t, "", []string{want}, append([]string{"cluster"}, args...)...)
	}
	tokens := func(s *server) []string {
		t.Helper()
		return strings.Fields(s.get(t, "secret", "-n", shoalNS, "--selector=shoal.dev/hub", "--field-selector=type!=kubernetes.io/dockerconfigjson", "-o", "name"))
	}
	addA := []string{"add", "beijing-1", "--context", "beijing-1", "--hub-context", "hub"}

	run("The hub has no other clusters", documented(t, "list")...)
	refuse("helm install shoal charts/shoal --kube-context beijing-1 --namespace shoal-system --create-namespace --set hub.enabled=false,cluster.name=beijing-1,cluster.region=cn-beijing",
		append(addA, "--region", "cn-beijing")...)

	// A failed command changes nothing.
	a.kubectl(t, "create", "namespace", shoalNS)
	a.kubectl(t, "create", "serviceaccount", "shoal-hub", "-n", shoalNS)
	a.issueTokens(t) // this account may not renew its token
	refuse("may not watch ModelReplicas", addA...)
	a.kubectl(t, "delete", "serviceaccount", "shoal-hub", "-n", shoalNS)
	a.chart(t, asMember)
	refuse("has to be https://", append(addA, "--server", "10.0.0.5:6443")...)
	refuse("cannot be a cluster's name", "add", "Beijing", "--context", "beijing-1", "--hub-context", "hub")
	refuse("both contexts lead to the same cluster", "add", "beijing-1", "--context", "hub", "--hub-context", "hub")
	refuse("--hub-namespace", append(addA, "--hub-namespace", "none")...)
	if left := tokens(a); len(left) > 0 {
		t.Errorf("refused, it left %v", left)
	}

	run("Cluster beijing-1 is added", documented(t, "add")...)
	first := tokens(a)
	run("Cluster beijing-1 has a new token", addA...)
	if now := tokens(a); len(now) != 1 || len(first) != 1 || now[0] == first[0] {
		t.Errorf("the tokens were %v and are %v", first, now)
	}
	var list struct {
		Items []struct {
			Name, Region, Server, Status, Message string
			Labels                                map[string]string
		}
	}
	read := func() {
		t.Helper()
		out, stderr, _ := c.run(t, "", "cluster", "list", "--hub-context", "hub", "--json")
		if err := json.Unmarshal([]byte(out), &list); err != nil {
			t.Fatalf("%v\n%s%s", err, out, stderr)
		}
	}
	read()
	if i := list.Items; len(i) != 1 || i[0].Name != "beijing-1" || i[0].Region != "cn-beijing" || i[0].Server != a.control.Config().Host || i[0].Status != "Ready" || i[0].Labels["env"] != "production" {
		t.Errorf("%+v", i)
	}
	refuse("beijing-1 is the name of another cluster", "add", "beijing-1", "--context", "b", "--hub-context", "hub")
	refuse("already in the fleet, as beijing-1", "add", "beijing-2", "--context", "beijing-1", "--hub-context", "hub")
	s.server.kubectl(t, "create", "secret", "generic", "password", "-n", shoalNS)
	refuse("for another purpose", "add", "password", "--context", "b", "--hub-context", "hub")

	// One cluster with an address that only the hub can reach, and one whose account has lost its role.
	run("The hub uses https://127.0.0.1:1.", "add", "b", "--context", "b", "--hub-context", "hub", "--server", "https://127.0.0.1:1")
	run("ClusterUnreachable: 127.0.0.1:1 does not answer", "list", "--hub-context", "hub")
	run("The hub uses https://127.0.0.1:1.", "add", "b", "--context", "b", "--hub-context", "hub")
	run("Cluster b has a new token", "add", "b", "--context", "b", "--hub-context", "hub", "--server", b.control.Config().Host)
	run("Ready\n", "list", "--hub-context", "hub")

	// The hub writes ModelReplicas into the clusters, and then the clusters are removed.
	s.put(folder, modelFiles(1, 1<<20))
	s.start("--cluster-name", "")
	s.server.kubectl(t, "apply", "-f", filepath.Join(examples, "modeldistribution.yaml"))
	s.server.until(t, sampleName, "Distributed", func(md *v1alpha1.ModelDistribution) bool {
		return isTrue(v1alpha1.ConditionDistributed)(md) && len(md.Status.Clusters) == 2
	})
	run("Cluster beijing-1 has a new token", addA...)
	// The hub continues with the new token.
	s.server.kubectl(t, "patch", "mdist", sampleName, "--type=merge", "-p", `{"spec":{"targets":{"clusters":{"preloadConfig":{"nodeSelector":{"nodegroup":"new"}}}}}}`)
	a.kubectl(t, "wait", "modelreplica", "default."+sampleName, "--for=jsonpath={.spec.preloadConfig.nodeSelector.nodegroup}=new", "--timeout=1m")

	refuse("default/"+sampleName, documented(t, "remove")...)
	refuse("leads to the cluster b, not to beijing-1", "remove", "beijing-1", "--hub-context", "hub", "--context", "b", "--force")
	run("delete modelreplicas default."+sampleName, append(documented(t, "remove"), "--force")...)
	if left := tokens(a); len(left) > 0 {
		t.Errorf("removed, it left %v", left)
	}
	refuse("no cluster beijing-1", "remove", "beijing-1", "--hub-context", "hub")
	s.server.kubectl(t, "delete", "mdist", sampleName)
	run("To revoke it: shoal cluster remove b --context", "remove", "b", "--hub-context", "hub")
	run("The hub's token in the cluster is revoked", "remove", "b", "--hub-context", "hub", "--context", "b")
	run("The hub has no other clusters", "list", "--hub-context", "hub")
}

// documented returns the arguments of shoal cluster in docs/clusters.md.
func documented(t *testing.T, command string) []string {
	t.Helper()
	page, err := os.ReadFile(filepath.Join(docs, "clusters.md"))
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(page)) {
		if args, ok := strings.CutPrefix(line, "shoal cluster "+command+" "); ok {
			return append([]string{command}, strings.Fields(args)...)
		}
	}
	t.Fatalf("docs/clusters.md has no shoal cluster %s", command)
	return nil
}

// contexts writes a kubeconfig with a context for the administrator of each cluster.
func contexts(t *testing.T, all map[string]*server) string {
	t.Helper()
	merged := clientcmdapi.NewConfig()
	for name, s := range all {
		k, err := clientcmd.LoadFromFile(s.kubeconfig)
		if err != nil {
			t.Fatal(err)
		}
		current := k.Contexts[k.CurrentContext]
		merged.Clusters[name], merged.AuthInfos[name] = k.Clusters[current.Cluster], k.AuthInfos[current.AuthInfo]
		merged.Contexts[name] = &clientcmdapi.Context{Cluster: name, AuthInfo: name}
	}
	file := filepath.Join(t.TempDir(), "kubeconfig")
	if err := clientcmd.WriteToFile(*merged, file); err != nil {
		t.Fatal(err)
	}
	return file
}

// issueTokens runs the controller of Kubernetes that creates the tokens in Secrets. It stops at the end of the test.
func (s *server) issueTokens(t *testing.T) {
	t.Helper()
	dir := filepath.Dir(s.kubeconfig)
	var log strings.Builder
	cmd := exec.CommandContext(t.Context(), filepath.Join(tools, "kube-controller-manager"), "--kubeconfig="+s.kubeconfig,
		"--controllers=serviceaccount-token-controller", "--secure-port=0", "--leader-elect=false",
		"--service-account-private-key-file="+filepath.Join(dir, "accounts.key"), "--root-ca-file="+filepath.Join(dir, "ca.crt"))
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = &log, &log, 10*time.Second
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Signal(os.Kill)
		_ = cmd.Wait()
		if t.Failed() {
			t.Logf("kube-controller-manager:\n%s", &log)
		}
	})
}
