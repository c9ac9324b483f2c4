package controlplane

import (
	"cmp"
	"encoding/base64"
	"fmt"
	"maps"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/go-logr/logr"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	ctrllog "sigs.k8s.io/controller-runtime/pkg/log"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/clusters"
	"github.com/shoal-project/shoal/internal/testkit/gitopstest"
)

// engineSuite is a running Inventory, and the cluster a, which joins and leaves in the way of the engine.
type engineSuite struct {
	isRelayed bool // the cluster gets ModelDeliveries
	*fleet
	join, leave func(*testing.T)
}

// TestEngines: every engine keeps the contract of clusters.Inventory, with the rights that the chart gives.
func TestEngines(t *testing.T) {
	t.Parallel()
	ctrllog.SetLogger(logr.Discard())
	for _, kind := range append([]string{"Direct"}, slices.Sorted(maps.Keys(karmadas))...) {
		t.Run(kind, func(t *testing.T) {
			skipWithoutKarmada(t, kind)
			e := engineSuite{fleet: &fleet{a: newMemberServer(t), log: &strings.Builder{}}}
			succeed(t, e.a.control.StartVolumeControllers(within(t))) // with the garbage collector
			var config *clusters.KarmadaConfig
			if start := karmadas[kind]; start != nil {
				config, e.isRelayed = e.useKarmada(t, start(t)), true
			} else {
				e.useSecrets(t)
			}
			defer e.run(t, config)()
			e.join(t)
			for _, step := range []struct {
				name string
				run  func(*testing.T)
			}{
				{"Join", e.clusterJoins},
				{"Apply", e.replicaIsApplied},
				{"Status", e.statusIsHeard},
				{"Refused", e.refusalIsHeard},
				{"Foreign", e.foreignIsLeftAlone},
				{"Login", e.loginIsWritten},
				{"Successor", e.successorFollows},
				{"Down", e.clusterComesBack},
				{"Remove", e.replicaIsRemoved},
				{"Leave", e.clusterLeaves},
			} {
				if !t.Run(step.name, step.run) {
					return
				}
			}
		})
	}
}

func (e *engineSuite) useSecrets(t *testing.T) {
	e.hub = newServer(t)
	e.hub.kubectl(t, "create", "namespace", shoalNS)
	e.join = func(t *testing.T) {
		(&surroundings{t: t, server: e.hub}).join("a", "cn-beijing", e.a)
		e.hub.kubectl(t, "label", "secret", "a", "-n", shoalNS, "env=production")
	}
	e.leave = func(t *testing.T) { e.hub.kubectl(t, "delete", "secret", "a", "-n", shoalNS) }
}

func (e *engineSuite) useKarmada(t *testing.T, k *karmada) *clusters.KarmadaConfig {
	e.hub = k.server // which the Inventory does not use
	e.a.runRelay(t)
	e.join = func(t *testing.T) {
		k.join(t, "a", "cn-beijing", e.a)
		k.kubectl(t, "label", "clusters.cluster.karmada.io", "a", "env=production")
	}
	e.leave = func(t *testing.T) { k.unjoin(t, "a") }
	return k.config(t)
}

// seen waits until the cluster reports a ModelReplica for which ok is true, and returns it.
func (e *engineSuite) seen(t *testing.T, ok func(*shoalv1alpha1.ModelReplica) bool) (r *shoalv1alpha1.ModelReplica) {
	t.Helper()
	e.await(t, "a", fleetName, func() bool {
		var err error
		r, err = e.Replica(within(t), "a", fleetName)
		return err == nil && r.UID != "" && clusters.Refusal(r) == nil && ok(r)
	})
	return r
}

// apply applies a ModelReplica, and waits until the cluster has it and the Inventory knows that.
func (e *engineSuite) apply(t *testing.T, want *shoalv1alpha1.ModelReplica) *shoalv1alpha1.ModelReplica {
	t.Helper()
	succeed(t, e.ApplyReplica(within(t), "a", want))
	same := func(r *shoalv1alpha1.ModelReplica) bool {
		return r.Spec.Paused == want.Spec.Paused && r.Spec.PullSecret == want.Spec.PullSecret && r.DeletionTimestamp.IsZero() &&
			(r.Spec.PreloadConfig == nil) == (want.Spec.PreloadConfig == nil) && r.Labels[clusters.HubLabel] == hubID && r.Labels["app"] == "qwen"
	}
	await(t, func() string {
		if version(t, e.a) == "" || !same(e.a.replica(t)) {
			return "the cluster does not have the ModelReplica as it was applied"
		}
		return ""
	})
	return e.seen(t, same)
}

// refused applies a ModelReplica, and waits for an error with a text, at once or later.
func (e *engineSuite) refused(t *testing.T, r *shoalv1alpha1.ModelReplica, want string) {
	t.Helper()
	err := e.ApplyReplica(within(t), "a", r)
	e.await(t, "a", r.Name, func() bool {
		now, _ := e.Replica(within(t), "a", r.Name)
		err = cmp.Or(err, clusters.Refusal(now))
		return err != nil
	})
	if !strings.HasPrefix(err.Error(), "cluster a: ") || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %q", err, want)
	}
}

func (e *engineSuite) gone(t *testing.T, name string) {
	t.Helper()
	e.await(t, "a", name, func() bool {
		_, err := e.Replica(within(t), "a", name)
		return apierrors.IsNotFound(err)
	})
}

func (e *engineSuite) clusterJoins(t *testing.T) {
	e.awaitErr(t, "a", "", "")
	production := &v1alpha1.ClusterTargets{Selector: &metav1.LabelSelector{MatchLabels: map[string]string{"env": "production"}}}
	e.await(t, "a", "", func() bool {
		chosen, err := e.Match(production)
		return err == nil && len(chosen) == 1 && chosen[0].Name == "a" && chosen[0].Region == "cn-beijing"
	})
	if chosen, err := e.Match(&v1alpha1.ClusterTargets{Names: []v1alpha1.ClusterName{"nowhere"}}); err != nil || chosen[0].Err.Reason != clusters.Unknown {
		t.Errorf("a wrong name chooses %v (%v)", chosen, err)
	}
	if _, err := e.Replica(within(t), "a", fleetName); !apierrors.IsNotFound(err) {
		t.Errorf("a replica that is not there: %v", err)
	}
	if _, err := e.Replica(within(t), "nowhere", fleetName); clusters.ReasonOf(err) != clusters.Unknown {
		t.Errorf("a replica in a cluster that is not there: %v", err)
	}
	succeed(t, e.Incomplete())
}

func (e *engineSuite) replicaIsApplied(t *testing.T) {
	e.apply(t, fleetReplica())
	// The API server stores the default of the status with the second write. In a cluster, that is the member's.
	e.report(t, "0/3")
	before := version(t, e.a)
	if e.apply(t, fleetReplica()); version(t, e.a) != before {
		t.Error("applied again, the replica has changed")
	}
	changed := fleetReplica()
	changed.Spec.PreloadConfig, changed.Spec.Paused = nil, true
	e.apply(t, changed)
	e.apply(t, fleetReplica())
	if names, err := e.ReplicaNames(within(t), "a"); err != nil || !slices.Equal(names, []string{fleetName}) {
		t.Errorf("the replicas are %v (%v)", names, err)
	}
	// The hub sees what a person changes, and can undo it.
	e.a.kubectl(t, "patch", "modelreplica", fleetName, "--type=merge", "-p", `{"spec": {"bytes": 1}}`)
	e.seen(t, func(r *shoalv1alpha1.ModelReplica) bool { return r.Spec.Bytes == 1 })
	succeed(t, e.ApplyReplica(within(t), "a", fleetReplica()))
	e.a.kubectl(t, "wait", "modelreplica", fleetName, "--timeout=2m", fmt.Sprint("--for=jsonpath={.spec.bytes}=", fleetReplica().Spec.Bytes))
}

func (e *engineSuite) report(t *testing.T, inMemory string) {
	t.Helper()
	patch := fmt.Appendf(nil, `{"status": {"inMemory": %q}}`, inMemory)
	must(e.a.replicas().Patch(within(t), fleetName, types.MergePatchType, patch, metav1.PatchOptions{}, "status"))(t)
	r := e.seen(t, func(r *shoalv1alpha1.ModelReplica) bool { return r.Status.InMemory == inMemory })
	if there := e.a.replica(t); r.UID != there.UID || r.Generation != there.Generation {
		t.Errorf("the hub sees generation %d of %s, the cluster has %d of %s", r.Generation, r.UID, there.Generation, there.UID)
	}
}

func (e *engineSuite) statusIsHeard(t *testing.T) { e.report(t, "3/3") }

func (e *engineSuite) refusalIsHeard(t *testing.T) {
	other := fleetReplica()
	other.Spec.ModelVersion = "v2"
	e.refused(t, other, "a replica is one image under one name")
	delivery := "modeldelivery/" + fleetName + ".a"
	if e.isRelayed && e.a.verdict(t, delivery) == gitopstest.Current {
		t.Error("GitOps tools take a refused ModelDelivery for current")
	}
	e.apply(t, fleetReplica())
	if e.isRelayed {
		e.a.awaitVerdict(t, delivery, gitopstest.Current)
	}
}

// foreignIsLeftAlone: objects of another hub or a person are not changed.
func (e *engineSuite) foreignIsLeftAlone(t *testing.T) {
	for name, tc := range map[string]struct{ hub, want string }{
		"default.of-another-hub": {"other-hub", "belongs to the hub other-hub"},
		"default.of-a-person":    {"", "not made by a hub"},
	} {
		theirs := fleetReplica()
		theirs.APIVersion, theirs.Kind, theirs.Name, theirs.Labels[clusters.HubLabel] = "shoal.dev/v1alpha1", "ModelReplica", name, tc.hub
		e.a.apply(t, theirs)
		state := func() string {
			return e.a.get(t, "modelreplica", name, "-o", "jsonpath={.metadata.resourceVersion}")
		}
		before, ours := state(), fleetReplica()
		ours.Name, ours.Spec.Paused = name, true
		e.refused(t, ours, tc.want)
		succeed(t, e.RemoveReplica(within(t), "a", name))
		if e.gone(t, name); state() != before {
			t.Errorf("%s was changed", name)
		}
		e.a.kubectl(t, "delete", "modelreplica", name)
	}
}

// loginIsWritten: a pull Secret arrives, changes, and goes when the ModelReplica does not name it any more.
func (e *engineSuite) loginIsWritten(t *testing.T) {
	private := fleetReplica()
	private.Spec.PullSecret = "shoal-pull-test"
	r := e.apply(t, private)
	for _, password := range []string{"hush-hush-1", "hush-hush-2"} {
		login := clusters.Login{Config: []byte(dockerConfig("u", password)), Version: password[len(password)-1:]}
		succeed(t, e.WriteLogin(within(t), "a", r, login))
		r = e.seen(t, func(r *shoalv1alpha1.ModelReplica) bool { return clusters.LoginVersion(r) == login.Version })
		got := e.a.get(t, "secret", "shoal-pull-test", "-n", shoalNS, "-o", `jsonpath={.metadata.ownerReferences[0].uid} {.data.\.dockerconfigjson}`)
		if want := string(r.UID) + " " + base64.StdEncoding.EncodeToString(login.Config); got != want {
			t.Errorf("the owner and the content of the Secret are %s, want %s", got, want)
		}
	}
	succeed(t, e.RemoveObsoleteSecrets(within(t), "a", e.apply(t, fleetReplica())))
	e.seen(t, func(r *shoalv1alpha1.ModelReplica) bool { return clusters.LoginVersion(r) == "" })
	await(t, func() string {
		return e.a.get(t, "secrets", "-n", shoalNS, "--field-selector=type=kubernetes.io/dockerconfigjson", "-o", "name")
	})
}

// successorFollows: the hub sees a ModelReplica that is slow to go, and replaces it with one of another version.
func (e *engineSuite) successorFollows(t *testing.T) {
	e.a.kubectl(t, "patch", "modelreplica", fleetName, "--type=merge", "-p", `{"metadata": {"finalizers": ["example.com/in-use"]}}`)
	succeed(t, e.RemoveReplica(within(t), "a", fleetName))
	old := e.seen(t, func(r *shoalv1alpha1.ModelReplica) bool { return !r.DeletionTimestamp.IsZero() })
	succeed(t, e.AnnounceSuccessor(within(t), "a", old))
	e.seen(t, func(r *shoalv1alpha1.ModelReplica) bool {
		return r.Annotations[shoalv1alpha1.SuccessorAnnotation] == "true"
	})
	e.report(t, "1/3")
	e.a.kubectl(t, "patch", "modelreplica", fleetName, "--type=merge", "-p", `{"metadata": {"finalizers": null}}`)
	e.gone(t, fleetName)
	next := fleetReplica()
	next.Spec.ModelVersion = "v2"
	if r := e.apply(t, next); r.UID == old.UID || r.Spec.ModelVersion != "v2" || r.Annotations[shoalv1alpha1.SuccessorAnnotation] != "" {
		t.Errorf("the successor is %+v", r)
	}
}

func (e *engineSuite) clusterComesBack(t *testing.T) {
	succeed(t, e.a.control.APIServer.Kill())
	e.awaitErr(t, "a", clusters.Unreachable, "")
	if err := e.RemoveReplica(within(t), "a", fleetName); clusters.ReasonOf(err) != clusters.Unreachable {
		t.Errorf("a change in a cluster that is down: %v", err)
	}
	succeed(t, e.a.control.APIServer.Start(within(t)))
	e.awaitErr(t, "a", "", "")
	e.report(t, "2/3")
}

func (e *engineSuite) replicaIsRemoved(t *testing.T) {
	for range 2 {
		succeed(t, e.RemoveReplica(within(t), "a", fleetName))
		if e.gone(t, fleetName); version(t, e.a) != "" {
			t.Error("the cluster still has its replica")
		}
	}
	await(t, func() string { return e.a.get(t, "modeldeliveries", "-o", "name") })
}

// clusterLeaves: a cluster keeps its models when it leaves the fleet.
func (e *engineSuite) clusterLeaves(t *testing.T) {
	r := e.apply(t, fleetReplica())
	e.leave(t)
	e.await(t, "a", "", func() bool { _, found := e.find("a"); return !found })
	await(t, func() string { return e.a.get(t, "modeldeliveries", "-o", "name") })
	if there := e.a.replica(t); there.UID != r.UID || there.DeletionTimestamp != nil {
		t.Errorf("the cluster is left with %+v", there.ObjectMeta)
	}
}

// TestMoveToEngine: a hub moves from a direct connection to an engine. At first, the engine lists no clusters. Then it has
// the cluster, is down, and loses the cluster. The cluster keeps its ModelReplica and its pull Secret all the time.
func TestMoveToEngine(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"StandIn", "KarmadaPull"} {
		t.Run(kind, func(t *testing.T) {
			skipWithoutKarmada(t, kind)
			s := newSurroundings(t)
			a, k := newMemberServer(t), karmadas[kind](t)
			s.put(folder, modelFiles(1, 1<<10))
			s.join("a", "cn-hangzhou", a)
			succeed(t, a.control.StartVolumeControllers(within(t)))
			a.runRelay(t)
			s.server.pushSecret(t, "pull", pushUser, pushPass)
			hub := s.start()
			s.server.create(t, theSample(t, "one", func(md *v1alpha1.ModelDistribution) { md.Spec.Targets.Registries[0].PullSecret = "pull" }))
			shows := func(what string, ok func(v1alpha1.ClusterStatus) bool) {
				t.Helper()
				s.server.until(t, "one", what, func(md *v1alpha1.ModelDistribution) bool {
					return ok(clusterOf(md, "a")) && isTrue(v1alpha1.ConditionDistributed)(md)
				})
			}
			isAway := func(text string) func(v1alpha1.ClusterStatus) bool {
				return func(c v1alpha1.ClusterStatus) bool {
					return c.Unreachable && c.Replica != "" && strings.Contains(c.Message, text)
				}
			}
			shows("its replica", func(c v1alpha1.ClusterStatus) bool { return c.Replica != "" })
			a.kubectl(t, "wait", "modelreplica", "default.one", "--timeout=2m", `--for=jsonpath={.metadata.annotations.shoal\.dev/login}`)
			objects := func() string {
				const format = "jsonpath={.metadata.uid} {.metadata.generation} {.metadata.deletionTimestamp}"
				return a.kubectl(t, "get", "modelreplica", "default.one", "-o", format) + a.kubectl(t, "get", "secret", a.replica(t).Spec.PullSecret, "-n", shoalNS, "-o", format)
			}
			before := objects()
			restart := func() {
				hub.end(syscall.SIGTERM)
				hub = s.start("--engine=karmada", "--engine-kubeconfig="+k.account, "--engine-policy-group="+k.policyGroup)
			}

			restart()
			shows("an empty engine", isAway("lists no clusters"))
			k.join(t, "a", "cn-hangzhou", a)
			await(t, func() string {
				if a.get(t, "modeldeliveries", "-o", "jsonpath={.items[*].status.replica.metadata.name}") != "default.one" {
					return "the cluster has not answered a ModelDelivery"
				}
				return ""
			})
			shows("the cluster", func(c v1alpha1.ClusterStatus) bool { return !c.Unreachable && c.Replica != "" })

			succeed(t, k.control.APIServer.Kill())
			shows("an engine that is down", isAway("does not answer"))
			restart()
			s.server.kubectl(t, "patch", "mdist", "one", "--type=merge", "-p", `{"spec": {"deletionPolicy": "Delete"}}`)
			s.server.until(t, "one", "the new hub", func(md *v1alpha1.ModelDistribution) bool { return md.Status.ObservedGeneration == md.Generation })
			shows("an engine that is still down", isAway("does not answer"))
			succeed(t, k.control.APIServer.Start(within(t)))
			shows("the cluster again", func(c v1alpha1.ClusterStatus) bool { return !c.Unreachable && c.Replica != "" })

			k.unjoin(t, "a")
			shows("an engine without clusters", isAway("lists no clusters"))
			if after := objects(); after != before {
				t.Errorf("the ModelReplica and its Secret were %q, and are %q", before, after)
			}
		})
	}
}
