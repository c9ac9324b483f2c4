package controlplane

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/testkit/remedy"
	"github.com/shoal-project/shoal/internal/testkit/tier"
)

// followFleet is followRegion with a second model for the cluster beijing-1, which the hub does not know yet.
// No controller runs there, so hasSecond only waits until the hub has written to it.
func followFleet(t *testing.T) (r *chartRegion, u *remedy.User, hasSecond func()) {
	t.Helper()
	r, u = followRegion(t)
	r.server.kubectl(t, "patch", "mdist", "one", "--type=merge", "--patch", "spec: {targets: {clusters: {allClusters: null, names: [hub]}}}")
	r.server.create(t, small(t, "two", func(md *v1alpha1.ModelDistribution) {
		md.Spec.Targets.Clusters = &v1alpha1.ClusterTargets{Names: []v1alpha1.ClusterName{"beijing-1"}}
	}))
	return r, u, func() {
		t.Helper()
		r.server.until(t, "two", "in beijing-1", func(md *v1alpha1.ModelDistribution) bool {
			c := clusterOf(md, "beijing-1")
			return isTrue(v1alpha1.ConditionDistributed)(md) && c.Replica != "" && !c.Unreachable
		})
	}
}

// TestRemediesForClusters: a model's cluster is unknown, and then its Secret has one fault after the other.
// At last, the cluster loses a definition.
func TestRemediesForClusters(t *testing.T) {
	tier.Long(t)
	r, u, hasSecond := followFleet(t)
	s, member := r.server, newMemberServer(t)
	both := contexts(t, map[string]*server{"hub": s, "beijing-1": member})
	add := func(words string) {
		t.Helper()
		u.Await(words)
		r.shoal("cluster", "add", "beijing-1", "--context=beijing-1", "--hub-context=hub", "--kubeconfig="+both)
		u.AwaitNo(words)
		hasSecond()
	}
	add("add the cluster with shoal cluster add")

	file := filepath.Join(t.TempDir(), "kubeconfig")
	store := func() {
		text, err := os.ReadFile(file)
		succeed(t, err)
		s.kubectl(t, "patch", "secret", "beijing-1", "-n", shoalNS, "--patch", fmt.Sprintf("stringData: {kubeconfig: %q}", text))
	}
	spoil := func(change string) {
		u.Shell(fmt.Sprintf("cp %s %s; kubectl --kubeconfig %[2]s config %s", member.account(t, "shoal-hub"), file, change))
		store()
	}
	spoil("set-credentials u --token=revoked")
	add("renew them with shoal cluster add")

	spoil("set current-context other")
	u.Shell(u.Command("kubectl config use-context") + " c --kubeconfig " + file)
	store()
	u.AwaitNo("kubectl config use-context")
	hasSecond()

	spoil("set-cluster c --certificate-authority=" + filepath.Join(filepath.Dir(member.kubeconfig), "ca.crt"))
	writeFile(t, file, u.Shell(u.Command("kubectl config view")+" --kubeconfig "+file))
	store()
	u.AwaitNo("kubectl config view")
	hasSecond()

	member.deleteCRDs(t, "modelreplicas.shoal.dev")
	u.Shell(u.Command("kubectl apply --server-side") + " --kubeconfig " + member.kubeconfig)
	u.AwaitNo("kubectl apply --server-side")
	hasSecond()
	member.shows(t, "default.two", "modelreplicas", "-o", "jsonpath={.items[*].metadata.name}")
	r.isWell("one")
}

// TestRemedyForEngine: the engine has another group for its policies than the chart's default.
func TestRemedyForEngine(t *testing.T) {
	tier.Long(t)
	r, u, hasSecond := followFleet(t)
	engine, member := newKarmadaStandIn(t), newMemberServer(t)
	member.runRelay(t)
	engine.join(t, "beijing-1", "cn-hangzhou", member)
	r.server.kubectl(t, "create", "secret", "generic", "engine", "-n", shoalNS, "--from-file=kubeconfig="+engine.account)
	u.Upgrade("--set=hub.engine.name=karmada,hub.engine.secret=engine")
	u.Follow("correct the chart's value hub.engine.policyGroup", "hub.engine.policyGroup="+engine.policyGroup)
	hasSecond()
}

// TestRemedyForLostHub: a model's ModelReplica belongs to the hub from which it was restored.
func TestRemedyForLostHub(t *testing.T) {
	tier.Long(t)
	r, u := followRegion(t)
	r.server.kubectl(t, "label", "modelreplica", "default.one", "--overwrite", "shoal.dev/hub=lost")
	upgrade := u.Command("helm upgrade shoal")
	if !strings.Contains(upgrade, "hub.id=lost") {
		t.Fatalf("the command is %s", upgrade)
	}
	u.Shell(upgrade)
	r.restart()
	u.AwaitNo("hub.id=lost")
	r.isWell("one")
}
