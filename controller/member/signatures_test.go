package member

import (
	"strings"
	"testing"

	apimeta "k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/oci/signature"
	"github.com/shoal-project/shoal/internal/testkit/signaturetest"
	"github.com/shoal-project/shoal/internal/text/stuck"
	"github.com/shoal-project/shoal/tracker/wire"
)

func testPolicy(t *testing.T) *signature.Policy {
	key := signaturetest.NewKey(t)
	return signaturetest.Policy(t, signaturetest.Rule("enforce", "default*", key),
		signaturetest.Rule("enforce", "prod", key), signaturetest.Rule("warn", "test", key))
}

// stateIn returns a healthy replica in these namespaces. All but the one called missing exist.
func stateIn(policy *signature.Policy, namespaces string) *replicaState {
	r, existing := replicaOf(nil), map[string]*metav1.PartialObjectMetadata{}
	r.Spec.Namespaces = nil
	for n := range strings.FieldsSeq(namespaces) {
		r.Spec.Namespaces = append(r.Spec.Namespaces, v1alpha1.NamespaceName(n))
		existing[n] = &metav1.PartialObjectMetadata{}
		existing[n].Labels = map[string]string{ModelsLabel: "true"}
	}
	delete(existing, "missing")
	models := map[string]wire.ModelStatus{r.Name: {Reference: r.Spec.Reference, MirrorState: "Ready"}}
	return &replicaState{
		replica: r, region: &regionState{settled: true, models: models}, hasDriver: true,
		policy: policy, signedFor: signedFor(policy, r, existing),
	}
}

func TestSignedFor(t *testing.T) {
	for namespaces, want := range map[string]string{
		"default prod": "default", "default test": "test", "default test free": "free", "default missing": "default",
	} {
		for policy, want := range map[*signature.Policy]string{nil: "", testPolicy(t): want} {
			if got := desiredSet([]*replicaState{stateIn(policy, namespaces)}).Models[0].SignedFor; got != want {
				t.Errorf("%s: got %q, want %q", namespaces, got, want)
			}
		}
	}
}

func TestNodesMissSignature(t *testing.T) {
	const command = "shoal sign m -n default -- --key cosign.key"
	for name, tc := range map[string]struct{ namespaces, reason, pods, ready, healthy string }{
		"a preload":                   {"default default2", stuck.NotSigned, "", "NotSigned", "Done"},
		"a preload, and another rule": {"default prod", stuck.NotSigned, "", "Done", "Done"},
		"Pods of all rules":           {"default prod", stuck.NotSigned, "default/a prod/b", "NotSigned", "PodsStuck"},
		"a namespace without a rule":  {"default free", stuck.NotSigned, "default/a", "Done", "PodsStuck"},
		"a key was removed":           {"default", stuck.RunsUnsigned, "default/a", "NotSigned", "RunsUnsigned"},
		"a warning":                   {"test", stuck.RunsUnsigned, "test/a", "Done", "RunsUnsigned"},
	} {
		s := stateIn(testPolicy(t), tc.namespaces)
		get := func(kind string) *metav1.Condition {
			return apimeta.FindStatusCondition(s.replica.Status.Conditions, kind)
		}
		cause := stuck.Cause{Reason: tc.reason, Message: strings.Repeat("long ", 200) + command}
		s.stuck = []obstacle{{cause, "n1", strings.Fields(tc.pods)}}
		s.updateStatus()
		if get(shoalv1alpha1.ConditionReady).Reason != tc.ready || get(shoalv1alpha1.ConditionHealthy).Reason != tc.healthy ||
			!strings.HasSuffix(get(shoalv1alpha1.ConditionSigned).Message, " "+command) {
			t.Errorf("%s: %+v", name, s.replica.Status.Conditions)
		}
		if s.hasReason(shoalv1alpha1.ConditionSigned, "NotEnforced") != (tc.namespaces == "test") {
			t.Errorf("%s: %+v", name, get(shoalv1alpha1.ConditionSigned))
		}
		s.stuck = nil
		for _, s.region.settled = range []bool{false, true} { // a new tracker knows no problems at first
			if s.updateStatus(); (get(shoalv1alpha1.ConditionSigned) == nil) != s.region.settled {
				t.Errorf("%s, afterwards: %+v", name, s.replica.Status.Conditions)
			}
		}
	}
}

func TestUncheckedVolumes(t *testing.T) {
	for kind, want := range map[v1alpha1.VolumeKind]string{
		v1alpha1.VolumeCSI: "Done", v1alpha1.VolumeImage: reasonVolumeNotChecked, v1alpha1.VolumeFluid: reasonVolumeNotChecked,
	} {
		s := stateIn(testPolicy(t), "default test free")
		s.replica.Spec.Volume = kind
		allowed, refusal := withoutUnchecked(s.policy, s.replica, newVolumes())
		s.unchecked = refusal
		s.updateStatus()
		if !s.hasReason(shoalv1alpha1.ConditionReady, want) || (len(allowed.Spec.Namespaces) == 2) == (want == "Done") {
			t.Errorf("%s: %v, %+v", kind, allowed.Spec.Namespaces, s.replica.Status.Conditions)
		}
	}

	// Of a volume that Pods use, only the claim is deleted. Kubernetes keeps it for them.
	c := newFluidCluster(t)
	pv, pvc := volumePair(c.replica, "default")
	pv.Spec.CSI.Driver = fluidDriver
	c.existing.pvs[pv.Name], c.existing.pvcs["default"], c.existing.users["default"] = pv, pvc, []string{"default/a"}
	for _, c.replica.Spec.Volume = range []v1alpha1.VolumeKind{v1alpha1.VolumeFluid, v1alpha1.VolumeCSI} {
		allowed, _ := withoutUnchecked(testPolicy(t), c.replica, c.existing)
		plan := planVolumes(allowed, c.existing, c.objects.namespaces)
		plan.planFluid(c.replica, c.existing, c.objects, "shoal")
		if len(plan.create) > 0 || len(plan.delete) != 1 || plan.delete[0] != pvc {
			t.Errorf("%s: %+v", c.replica.Spec.Volume, plan)
		}
	}
	pv.Spec.CSI.Driver, c.replica.Spec.Volume = Driver, v1alpha1.VolumeFluid
	allowed, refusal := withoutUnchecked(testPolicy(t), c.replica, c.existing)
	plan := planVolumes(allowed, c.existing, c.objects.namespaces)
	if refusal == "" || len(plan.delete)+len(plan.served) > 0 {
		t.Errorf("from CSI to Fluid: %q, %+v", refusal, plan)
	}
}
