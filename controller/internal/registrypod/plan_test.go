package registrypod

import (
	"cmp"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// onNode returns a registry that has just been started on the disk of the node n1.
func onNode(cfg Config) objects {
	began := metav1.NewTime(time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC))
	o := objects{
		now: began.Time, claim: newClaim(cfg), set: &appsv1.StatefulSet{Status: appsv1.StatefulSetStatus{UpdateRevision: "1"}},
		pod: &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{CreationTimestamp: began, Labels: map[string]string{appsv1.StatefulSetRevisionLabel: "1"}},
			Spec:       corev1.PodSpec{NodeName: "n1"}, Status: corev1.PodStatus{Phase: corev1.PodRunning},
		},
		node: &corev1.Node{
			ObjectMeta: metav1.ObjectMeta{Name: "n1"},
			Status:     corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}},
		},
	}
	o.claim.UID, o.claim.CreationTimestamp = "claim", began
	o.volume = tiedTo(newNodeVolume(o.claim), o.node)
	o.claim.Spec.VolumeName, o.claim.Status.Phase = o.volume.Name, corev1.ClaimBound
	return o
}

func TestPlan(t *testing.T) {
	type change func(*Config, *objects)
	var (
		unscheduled change = func(_ *Config, o *objects) { o.pod.Spec.NodeName, o.pod.Status.Phase = "", corev1.PodPending }
		unbound     change = func(_ *Config, o *objects) {
			o.claim.Spec.VolumeName, o.claim.Status.Phase, o.volume = "", corev1.ClaimPending, nil
		}
		ofClass change = func(_ *Config, o *objects) { o.claim.Spec.StorageClassName = new("standard") }
		inCloud change = func(_ *Config, o *objects) {
			o.claim.Spec.VolumeName, o.volume = "pvc-1", &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "pvc-1"}}
		}
		local       change = func(_ *Config, o *objects) { o.volume.Spec.HostPath = &corev1.HostPathVolumeSource{} }
		untied      change = func(_ *Config, o *objects) { o.volume = newNodeVolume(o.claim) }
		nodeDown    change = func(_ *Config, o *objects) { o.node.Status.Conditions = nil }
		cordoned    change = func(_ *Config, o *objects) { o.node.Spec.Unschedulable = true }
		nodeGone    change = func(_ *Config, o *objects) { o.node = nil }
		podEnds     change = func(_ *Config, o *objects) { o.pod.DeletionTimestamp = new(metav1.Now()) }
		anHourLater change = func(_ *Config, o *objects) { o.now = o.now.Add(time.Hour) }
		noPeers     change = func(c *Config, _ *objects) { c.HasPeers = false }
		wantsFast   change = func(c *Config, _ *objects) { c.Class = "fast" }
		wantsNode   change = func(c *Config, _ *objects) { c.NodeDisk = true }
		larger      change = func(c *Config, _ *objects) { c.Size = resource.MustParse("1Ti") }
		bucket      change = func(_ *Config, o *objects) {
			o.set.Spec.Template.Annotations, o.claim, o.volume = map[string]string{storageAnnotation: inBucket}, nil, nil
		}
		copies change = func(_ *Config, o *objects) {
			o.set.Spec.Template.Annotations = map[string]string{storageAnnotation: toBucket}
		}
		newPod change = func(_ *Config, o *objects) { o.pod.Annotations = o.set.Spec.Template.Annotations }
		ready  change = func(_ *Config, o *objects) {
			o.pod.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
		}
	)
	for name, c := range map[string]struct {
		changes                   []change
		step, notDurable, problem string
	}{
		"in a bucket":       {changes: []change{bucket}},
		"a bucket, no node": {changes: []change{bucket, nodeGone}, step: "from its lost node"},
		"an unused claim":   {changes: []change{bucket, func(_ *Config, o *objects) { o.hasUnusedClaim = true }}, problem: "only copy"},
		"before the copy":   {changes: []change{inCloud, copies, ready}, problem: "is copying"},
		"during the copy":   {changes: []change{inCloud, copies, newPod}, problem: "is copying"},
		"after the copy":    {changes: []change{inCloud, copies, newPod, ready}, problem: "is complete"},
		"on a node":         {notDurable: "no default StorageClass"},
		"in a cloud":        {changes: []change{ofClass, inCloud}},
		"a class that deletes volumes": {changes: []change{ofClass, inCloud, larger, func(_ *Config, o *objects) {
			o.volume.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimDelete
			o.volume.Spec.ClaimRef = &corev1.ObjectReference{UID: o.claim.UID}
		}}, step: "reclaim policy Retain"},
		"a local class":      {changes: []change{ofClass, inCloud, local}, notDurable: "makes such volumes"},
		"no claim":           {changes: []change{unbound, unscheduled, func(_ *Config, o *objects) { o.claim = nil }}, step: "create the claim"},
		"no class":           {changes: []change{unbound, unscheduled}, step: "disk of a node"},
		"no class, no peers": {changes: []change{unbound, unscheduled, noPeers}, problem: "set the Helm value registry.storage.className"},
		"a default class":    {changes: []change{unbound, unscheduled, ofClass}},
		"a broken class":     {changes: []change{unbound, unscheduled, ofClass, anHourLater}, step: "disk of a node"},
		"a broken class that was named": {
			changes: []change{unbound, unscheduled, ofClass, anHourLater, func(c *Config, _ *objects) { c.Class = "standard" }},
			problem: "standard makes no volume",
		},
		"another class in time": {changes: []change{unbound, unscheduled, ofClass, wantsFast}, step: "replace the empty claim"},
		"another class later":   {changes: []change{ofClass, inCloud, wantsFast}, problem: "kubectl delete pvc"},
		"an earlier volume": {
			changes: []change{unbound, unscheduled, untied, func(_ *Config, o *objects) { o.claim.UID = "new" }}, step: "delete the volume",
		},
		"the first start": {changes: []change{untied}, step: "keep the registry on the node n1", notDurable: "one node"},
		"an upgrade right after the first start": {
			changes: []change{untied, func(_ *Config, o *objects) { o.set.Status.UpdateRevision, o.record = "2", new("a/b:v1") }},
			step:    "keep the registry on the node n1", notDurable: "one node",
		},
		"a node without a peer": {
			changes: []change{untied, anHourLater, func(_ *Config, o *objects) { o.pod.Status.Phase = corev1.PodPending }},
			problem: "n1 runs no peer", notDurable: "one node",
		},
		"an upgrade": {
			changes: []change{ofClass, inCloud, func(_ *Config, o *objects) { o.set.Status.UpdateRevision = "2" }}, step: "after an upgrade",
		},
		"a deleted claim": {
			changes: []change{ofClass, inCloud, func(_ *Config, o *objects) { o.claim.DeletionTimestamp = new(metav1.Now()) }}, step: "deleted claim",
		},
		"a Pod that ends":              {changes: []change{ofClass, inCloud, podEnds}},
		"a Pod on a lost node":         {changes: []change{ofClass, inCloud, podEnds, nodeDown}, step: "from its lost node"},
		"a Pod on a deleted node":      {changes: []change{ofClass, inCloud, nodeGone}, step: "from its lost node"},
		"a node that restarts":         {changes: []change{unscheduled, nodeDown}, notDurable: "one node"},
		"a node that stays off":        {changes: []change{unscheduled, nodeDown, anHourLater}, step: "give up", notDurable: "one node", problem: "no node"},
		"a deleted node":               {changes: []change{unscheduled, nodeGone}, step: "give up", notDurable: "one node"},
		"a node that is silent":        {changes: []change{nodeDown, anHourLater}, notDurable: "one node", problem: "n1, which is not ready"},
		"a cordoned node that runs it": {changes: []change{cordoned, anHourLater}, notDurable: "one node"},
		"a drained node": {
			changes: []change{unscheduled, cordoned, anHourLater}, step: "give up", notDurable: "one node", problem: "kubectl uncordon n1",
		},
		"a drained node and more patience": {
			changes:    []change{unscheduled, cordoned, anHourLater, func(c *Config, _ *objects) { c.Patience = 2 * time.Hour }},
			notDurable: "one node", problem: "After 2h0m0s, it moves",
		},
		"a full node": {changes: []change{unscheduled, anHourLater}, notDurable: "one node", problem: "no node can run it"},
		"a volume of a class is never given up": {
			changes: []change{ofClass, inCloud, unscheduled, nodeGone, anHourLater}, problem: "If that volume is lost",
		},
		"a node's disk instead of the default class": {changes: []change{wantsNode, ofClass, unbound}, step: "replace the empty claim"},
		"a node's disk at once":                      {changes: []change{wantsNode, unbound}, step: "on the disk of a node"},
		"a node's disk as chosen":                    {changes: []change{wantsNode}, notDurable: "nodeDisk says so"},
		"a node's disk, and an earlier volume":       {changes: []change{wantsNode, ofClass, inCloud}},
		"a larger size":                              {changes: []change{ofClass, inCloud, larger}, step: "raise the size"},
		"a larger default size":                      {changes: []change{ofClass, inCloud, larger, func(c *Config, _ *objects) { c.KeepSize = true }}},
		"a larger size on a node":                    {changes: []change{larger}, notDurable: "one node"},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := Config{Namespace: "shoal-system", Size: resource.MustParse("100Gi"), HasPeers: true}
			o := onNode(cfg)
			for _, change := range c.changes {
				change(&cfg, &o)
			}
			var what string
			if todo := plan(cfg, o); todo != nil {
				what = todo.what
			}
			storage := describe(cfg, o)
			for _, pair := range [][2]string{{what, c.step}, {storage.NotDurable, c.notDurable}, {storage.Problem, c.problem}} {
				if got, want := pair[0], pair[1]; !strings.Contains(got, want) || (got == "") != (want == "") {
					t.Errorf("got %q, want %q", got, want)
				}
			}
		})
	}
}

// Without a class in the claim, the API server would fill in the default one.
func TestClaimForANodesDiskNamesNoClass(t *testing.T) {
	if class := newClaim(Config{NodeDisk: true}).Spec.StorageClassName; class == nil || *class != "" {
		t.Errorf("the class is %v, want an empty name", class)
	}
}

// TestEarlierDisk: a new installation returns to the node with the images. A claim that is deleted
// within an installation gives the disk up.
func TestEarlierDisk(t *testing.T) {
	cfg := Config{Namespace: "shoal-system", Size: resource.MustParse("100Gi"), HasPeers: true}
	reinstall := func(o *objects) { o.set.UID, o.claim = "second", nil }
	for name, c := range map[string]struct {
		change func(*objects)
		class  string
		stays  bool
	}{
		"a new installation": {change: reinstall, stays: true},
		"a restored claim":   {change: func(o *objects) { o.claim.UID = "new" }, stays: true},
		"a deleted claim":    {change: func(o *objects) { o.claim = nil }},
		"a named class":      {change: reinstall, class: "fast"},
		"a deleted node":     {change: func(o *objects) { reinstall(o); o.node = nil }},
		"a claim in another namespace": {change: func(o *objects) {
			reinstall(o)
			o.volume.Spec.ClaimRef.Namespace, o.volume.Status.Phase = "other", corev1.VolumeBound
		}},
		"a node that is down for long": {stays: true, change: func(o *objects) {
			reinstall(o)
			o.node.Status.Conditions, o.now = nil, o.now.Add(time.Hour)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			cfg, o := cfg, onNode(cfg)
			o.set.UID = "first"
			o.settle(cfg)
			o.pod.Spec.NodeName, o.pod.Status.Phase = "", corev1.PodPending
			o.volume.Status.Phase, cfg.Class = corev1.VolumeReleased, c.class
			c.change(&o)
			deletes := o.settle(cfg)
			isBound := o.hasNodeDisk() && o.volume.Spec.ClaimRef.UID == o.claim.UID
			if deletes == c.stays || isBound != c.stays {
				t.Errorf("something is deleted: %t; the claim has the disk: %t", deletes, isBound)
			}
		})
	}
}

// settle follows the plan until it ends, or deletes something.
func (o *objects) settle(cfg Config) (deletes bool) {
	for {
		o.diskStays, _ = whyDiskStays(cfg, *o, review{})
		todo := plan(cfg, *o)
		if todo == nil || todo.remove != nil {
			return todo != nil
		}
		switch written := cmp.Or(todo.create, todo.change).(type) {
		case *corev1.PersistentVolume:
			o.volume = written
		case *corev1.PersistentVolumeClaim:
			o.claim, written.UID = written, "new"
		}
	}
}
