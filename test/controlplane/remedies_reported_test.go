package controlplane

import (
	"encoding/pem"
	"fmt"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/testkit/tier"
)

// TestRemediesForMirror: the mirror gets a smaller reserve, a volume, a larger one, and one of another class.
// Kubernetes refuses the last three as plain upgrades.
func TestRemediesForMirror(t *testing.T) {
	tier.Long(t)
	r, u := followRegion(t)
	s := r.server
	u.Upgrade("--set=peer.keepFree=900TiB")
	u.Follow("the Helm value peer.keepFree, if the mirror has no volume", "peer.keepFree=1GiB")
	r.isWell("one")

	u.Upgrade("--set=peer.keepFree=900TiB")
	u.Follow("then set the Helm value mirror.storage.size", "mirror.storage.size=10Gi")
	r.isWell("one")

	if out, err := s.tryUpgrade(t, "--set=mirror.storage.size=20Gi"); err == nil {
		t.Fatalf("Helm changes the size, so the remedy need not delete the mirror: %s", out)
	}
	u.Upgrade("--set=mirror.storage.size=10Gi,mirror.extraArgs={--keep-free=900TiB}")
	u.Run("then set the Helm value mirror.storage.size", "mirror.storage.size=20Gi")
	s.shows(t, "20Gi", "statefulset/shoal-mirror", "-n", shoalNS, "-o", "jsonpath={..requests.storage}")

	s.kubectl(t, "delete", "statefulset/shoal-mirror", "-n", shoalNS)
	u.Upgrade("--set-json=mirror.extraArgs=[]", "--set=mirror.storage.className="+missingClass)
	labels := s.get(t, "statefulset/shoal-mirror", "-n", shoalNS, "-o", "jsonpath={.spec.selector.matchLabels}")
	s.applyText(t, fmt.Sprintf(mirrorClaim, shoalNS, labels, missingClass))
	u.Follow("then correct the Helm values under mirror.storage", "mirror.storage.className=disks")
	r.isWell("one")
	if left := s.get(t, "pvc", "-n", shoalNS, "-o", "name"); left != "" {
		t.Errorf("the new mirror would get the earlier claim: %s", left)
	}
}

// mirrorClaim is what Kubernetes creates for the first mirror. It has the labels of the StatefulSet's selector.
const mirrorClaim = `{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: models-shoal-mirror-0, namespace: %s, labels: %s},
spec: {storageClassName: %s, accessModes: [ReadWriteOnce], resources: {requests: {storage: 20Gi}}}}`

// TestRemedyForQuota: the mirror's quota is smaller than the model.
func TestRemedyForQuota(t *testing.T) {
	tier.Long(t)
	r, u := followRegion(t)
	u.Upgrade("--set=mirror.extraArgs={--quota=1KiB}")
	u.Await("raise the quota")
	u.Upgrade("--set=mirror.extraArgs={--quota=1GiB}")
	u.AwaitNo("raise the quota")
	r.isWell("one")
}

// TestRemediesForUpstreams: the mirror has a wrong login, and then meets a certificate of an unknown authority.
func TestRemediesForUpstreams(t *testing.T) {
	tier.Long(t)
	r, u := followRegion(t)
	s := r.server
	r.addLogin("outdated", "earlier")
	u.Upgrade("--set-json=" + r.upstream("outdated"))
	u.Follow("correct them in mirror.upstreams", r.upstream("login"))
	r.isWell("one")

	front := httptest.NewTLSServer(httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: r.members[hangzhou].Addr().String()}))
	t.Cleanup(front.Close)
	authority := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: front.Certificate().Raw})
	s.kubectl(t, "patch", "mdist", "one", "--type=json", "--patch", "[{op: add, path: /spec/targets/registries/0/pullSecret, value: push-secret}]")
	distrust := func() {
		u.Upgrade("--set-json=mirror.upstreams=[]", "--set=certificates.extraCAs=", fmt.Sprintf("--set-json=mirror.reach={%q: %q}", hangzhou, front.URL))
	}
	const giveAuthority = "give its authority in certificates.extraCAs or as ca in mirror.upstreams"
	for _, value := range []string{
		fmt.Sprintf("certificates.extraCAs=%q", authority),
		fmt.Sprintf(`mirror.upstreams=[{"name": %q, "ca": %q}]`, hangzhou, authority),
	} {
		distrust()
		u.Follow(giveAuthority, value)
		r.isWell("one")
	}

	distrust()
	const addEntry = "to the list in the Helm value mirror.upstreams"
	_, advice, _ := strings.Cut(u.Await(addEntry).Says, "add {")
	entry, _, _ := strings.Cut(advice, "} "+addEntry)
	u.Upgrade(valuesFile(t, "mirror: {upstreams: [{"+entry+"}]}"))
	u.AwaitNo(addEntry)
	r.isWell("one")
}

// TestRemedyForRole: a model's registry in ACR has no Secret, and its namespace may not use the roles of hub and mirror.
func TestRemedyForRole(t *testing.T) {
	tier.Long(t)
	r, u := followRegion(t)
	u.Upgrade("--set-json=hub.roles.acrNamespaces=[]", fmt.Sprintf(`--set-json=mirror.reach={%q: %q, %q: %q}`,
		beijing, r.addressOf(beijing), openAPI, r.addressOf(openAPI)))
	r.server.create(t, theSample(t, "two", func(md *v1alpha1.ModelDistribution) {
		md.Spec.Targets.Registries, md.Spec.Targets.Clusters.PreloadConfig = md.Spec.Targets.Registries[1:], nil
	}))
	u.Follow("hub.roles.acrNamespaces (--acr-role-namespaces)", `hub.roles.acrNamespaces=["default"]`)
	r.isWell("one", "two")
}

// TestRemediesForTracker: the cluster has more models than the tracker takes, and then more nodes. Only beside
// such a problem, the doctor also says that a preload has no nodes.
func TestRemediesForTracker(t *testing.T) {
	tier.Long(t)
	r, u := followRegion(t)
	r.server.create(t, small(t, "two"))
	u.Upgrade("--set=tracker.maxModels=1")
	u.Follow("raise the chart's value tracker.maxModels", "tracker.maxModels=2")
	r.isWell("one", "two")

	upgrade := u.Upgrade
	u.Upgrade = func(flags ...string) {
		upgrade(flags...)
		for _, node := range []string{"n1", "n2"} {
			r.daemon("swarm", "peer", "--name", node, "--listen=127.0.0.1:0", "--plaintext", "--dir", t.TempDir(),
				"--tracker", r.tracker, "--mirror", r.mirror, "--no-yield", "--keep-free=1GiB")
		}
	}
	r.server.applyText(t, "{apiVersion: v1, kind: Node, metadata: {name: n1}}")
	r.server.kubectl(t, "patch", "mdist", "one", "--type=merge", "--patch", "spec: {targets: {clusters: {preloadConfig: {nodeSelector: {pool: gpu}}}}}")
	u.Upgrade("--set=tracker.maxNodes=1")
	u.Shell(strings.Replace(u.Command("kubectl label node NODE"), "NODE", "n1", 1))
	u.AwaitNo("kubectl label node NODE")
	u.Follow("raise the chart's value tracker.maxNodes", "tracker.maxNodes=2")
	r.isWell("one", "two")
	r.server.until(t, "one", "Preloaded", isTrue(v1alpha1.ConditionPreloaded))
}
