package controlplane

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/testkit/signaturetest"
	"github.com/shoal-project/shoal/internal/testkit/tier"
)

// The tests of this file follow remedies that shoal doctor passes on from the statuses of models.

// TestRemediesForClaims: a model wants claims in a namespace that does not accept it, and in one that is missing.
func TestRemediesForClaims(t *testing.T) {
	tier.Long(t)
	r, u := followRegion(t)
	s := r.server
	claimIn := func(namespace string) {
		s.kubectl(t, "patch", "mdist", "one", "--type=merge", "--patch", "spec: {targets: {clusters: {namespaces: [default, "+namespace+"]}}}")
	}
	isBound := func(namespace string) {
		t.Helper()
		s.shows(t, "Bound", "pvc", "one", "-n", namespace, "-o", "jsonpath={.status.phase}")
		r.isWell("one")
	}
	s.kubectl(t, "create", "namespace", "team")
	claimIn("team")
	u.Shell(u.Command("kubectl label namespace team"))
	u.AwaitNo("kubectl label namespace team")
	isBound("team")

	claimIn("missing")
	u.Follow("set the chart's value member.createNamespaces", "member.createNamespaces=true")
	isBound("missing")
}

// TestRemedyForSecret: a Secret has the login for another registry.
func TestRemedyForSecret(t *testing.T) {
	tier.Long(t)
	r, u := followRegion(t)
	s := r.server
	const login = " --docker-username=" + pushUser + " --docker-password=" + pushPass
	u.Shell("kubectl create secret docker-registry wrong --docker-server=other.test" + login)
	s.create(t, small(t, "two", func(md *v1alpha1.ModelDistribution) {
		md.Spec.ModelVersion, md.Spec.Targets.Registries[0].Secret = "v2", "wrong"
	}))
	create := u.Command("kubectl create secret docker-registry")
	u.Shell("kubectl delete secret wrong; " + create + " wrong" + login)
	u.AwaitNo("kubectl create secret docker-registry")
	r.isWell("one", "two")
}

// TestRemedyForVolumeSource: only a Job can read a model's source.
func TestRemedyForVolumeSource(t *testing.T) {
	tier.Long(t)
	r := newSurroundings(t)
	s, k, volume := r.server, newKubelet(r), t.TempDir()
	u, _ := s.advisee(t)
	start := func() *hub {
		packer := s.podOf(t, "deployment/shoal-controller", "--packer=").flags[0]
		return r.start(slices.Concat(k.inJobs[1:], strings.Split(packer, "="))...) // with "=", start would install the chart
	}
	controller := start()
	k.claims["checkpoints"] = volume
	writeFile(t, filepath.Join(volume, "config.json"), "{}")
	s.applyText(t, `{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: checkpoints},
spec: {accessModes: [ReadOnlyMany], resources: {requests: {storage: 1Gi}}}}`)
	s.create(t, small(t, "one", func(md *v1alpha1.ModelDistribution) {
		md.Spec.ModelSource = v1alpha1.ModelSource{PVC: &v1alpha1.PVCSource{ClaimName: "checkpoints"}}
	}))
	u.Run("set hub.packer=job in the values")
	controller.end(syscall.SIGTERM)
	start()
	k.run(k.job())
	u.AwaitNo("set hub.packer=job in the values")
	s.until(t, "one", "Synced", isTrue(v1alpha1.ConditionSynced))
}

// TestRemediesForSigning: a rule wants the hub's signature, but each of the values for signing is wrong.
func TestRemediesForSigning(t *testing.T) {
	tier.Long(t)
	r, u := followRegion(t)
	s, key := r.server, signaturetest.NewKey(t)
	setKey := func(text string) {
		s.applyText(t, fmt.Sprintf("{apiVersion: v1, kind: Secret, metadata: {name: hub-key, namespace: %s}, stringData: {cosign.key: %q}}", shoalNS, text))
	}
	setKey(key.Public)
	u.Upgrade(valuesFile(t, fmt.Sprintf(`signatures: {rules: [{namespaces: [default], keys: [%q]}],
signing: {keySecret: hub-key, namespaces: [other], sources: ["oss://other/*"]}}`, key.Public)))

	u.Follow(`signatures.signing.namespaces lacks "default"`, `signatures.signing.namespaces=["default"]`)
	const lacksSource = "signatures.signing.sources lacks "
	source, _, _ := strings.Cut(strings.TrimPrefix(u.Command(lacksSource), lacksSource), " ")
	u.Follow(lacksSource, "signatures.signing.sources=["+source+"]")
	u.Await("correct the Secret of the Helm value signatures.signing.keySecret")
	setKey(key.Private)
	r.restart()
	u.AwaitNo("signatures.signing.keySecret")
	r.isWell("one")

	u.Upgrade(fmt.Sprintf(`--set-json=signatures.signing.sources=[%s, "oci://%s/qwen/*"]`, source, hangzhou))
	s.create(t, small(t, "two", func(md *v1alpha1.ModelDistribution) { md.Spec.ModelVersion = "v2" }))
	u.Follow("in the Helm value signatures.signing.sources", fmt.Sprintf(`signatures.signing.sources=[%s, "oci://%s/qwen/other:*"]`, source, hangzhou))
	r.isWell("one", "two")
}

// TestRemedyForDataset: after a Dataset was made, a LimitRange forbids the claim that Fluid would make for it.
func TestRemedyForDataset(t *testing.T) {
	tier.Long(t)
	r, u := followRegion(t)
	s := r.server
	s.defineFluid(t)
	u.Upgrade("--set=fluid.enabled=true")
	s.create(t, small(t, "two", func(md *v1alpha1.ModelDistribution) { md.Spec.Targets.Clusters.Volume = v1alpha1.VolumeFluid }))
	const size = `jsonpath={.items[*].metadata.annotations.pvc\.fluid\.io/resources\.requests\.storage}`
	s.prints(t, "1Mi", "get", "datasets", "-o", size)
	s.limitClaims(t, "default", "1Mi", "min: {storage: 1Gi}")
	u.Shell(u.Command("kubectl annotate --overwrite dataset"))
	u.AwaitNo("kubectl annotate --overwrite dataset")
	s.prints(t, "1Gi", "get", "datasets", "-o", size)
	r.isWell("one")
}
