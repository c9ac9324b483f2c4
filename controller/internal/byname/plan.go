package byname

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/sources"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/text/problem"
	"github.com/shoal-project/shoal/internal/text/words"
)

func isOwn(md *v1alpha1.ModelDistribution) bool {
	return modeluse.IsManaged(md) && md.DeletionTimestamp.IsZero()
}

// namespace is what exists in a namespace.
type namespace struct {
	name   string
	pods   []corev1.Pod // that have not ended, the oldest first
	models []v1alpha1.ModelDistribution
	claims []corev1.PersistentVolumeClaim
	// originals has the digests of the ModelDistributions for which isOriginal is true.
	originals map[string]bool
	// registry is known only while a model waits for room, or has failed.
	registry registry
}

// actions is what to do in a namespace.
type actions struct {
	create, remove []*v1alpha1.ModelDistribution
	change         []change
	notes          []note
	// next is when the plan changes by itself, or zero.
	next time.Time
}

type change struct{ from, to *v1alpha1.ModelDistribution }

// request is a model and the Pods that ask for it.
type request struct {
	// Model has the Secret of secretOf, the newest Pod that names one.
	modeluse.Model

	secretOf string
	secrets  map[string]bool
	pods     []*corev1.Pod
}

// planner is one call of plan.
type planner struct {
	*Config
	actions

	in     namespace
	models map[string]*v1alpha1.ModelDistribution // copies, with the planned changes
	// counted are the models that count against the limits. unused are those among them that have no Pod.
	counted versions
	unused  []unusedModel
	// freed have no Pod either, and count against no limit.
	freed []unusedModel
	now   time.Time
}

// plan decides what to do in a namespace. It is a pure function.
func plan(cfg *Config, in namespace, now time.Time) actions {
	p := planner{Config: cfg, in: in, now: now, models: map[string]*v1alpha1.ModelDistribution{}, counted: versions{}}
	used := map[string]bool{}
	for i := range in.pods {
		for _, name := range claimsOf(&in.pods[i]) {
			used[name] = true
		}
	}
	for i := range in.models {
		md := in.models[i].DeepCopy()
		if p.models[md.Name] = md; isOwn(md) {
			p.age(md, used[md.Name])
		} else {
			release(md)
		}
		if modeluse.IsGenerated(md) && md.DeletionTimestamp.IsZero() { // a kept model is in the same registry
			p.followRegistry(md)
		}
	}
	p.forgetOldest()
	requests := p.requests()
	for _, r := range requests {
		if n := p.serve(r); n.reason != "" {
			for _, n.pod = range r.pods {
				if n.pod.Status.Phase == corev1.PodPending || n.reason == reasonNameTaken {
					p.notes = append(p.notes, n)
				}
			}
		}
	}
	p.tellLeftOut(requests)
	p.warn(requests)
	if cfg.checkNamespace(in.name) == nil {
		p.repeatAdmission()
		p.checkGroups()
	}
	for i := range in.models {
		p.fitToRefresh(p.models[in.models[i].Name])
		if from := &in.models[i]; !equality.Semantic.DeepEqual(from, p.models[from.Name]) {
			p.change = append(p.change, change{from, p.models[from.Name]})
		}
	}
	return p.actions
}

func claimsOf(pod *corev1.Pod) (names []string) {
	for _, v := range pod.Spec.Volumes {
		if c := v.PersistentVolumeClaim; c != nil && modeluse.IsClaimName(c.ClaimName) {
			names = append(names, c.ClaimName)
		}
	}
	return names
}

// requests returns the allowed models that Pods wait for or use, in the order of their oldest Pods. It checks each
// annotation again: the Pod may have missed its admission, and annotations and policies change.
func (p *planner) requests() (all []*request) {
	byName := map[string]*request{}
	for i := range p.in.pods {
		pod := &p.in.pods[i]
		for _, m := range p.modelsOf(pod) {
			r := byName[m.ClaimName()]
			if r == nil {
				r = &request{Model: m, secrets: map[string]bool{}}
				all, byName[m.ClaimName()] = append(all, r), r
			}
			if r.pods = append(r.pods, pod); m.Secret != "" {
				r.Secret, r.secretOf, r.secrets[m.Secret] = m.Secret, pod.Name, true
			}
		}
	}
	return all
}

// modelsOf returns the models to provide for a Pod, and tells it about the others.
func (p *planner) modelsOf(pod *corev1.Pod) (provided []modeluse.Model) {
	text := pod.Annotations[modeluse.Annotation]
	if text == "" || !pod.DeletionTimestamp.IsZero() {
		return nil
	}
	models, err := modeluse.OfPod(pod.Annotations)
	if err = cmp.Or(p.checkNamespace(p.in.name), err); err != nil {
		p.notes = append(p.notes, noteOf(pod, reasonRefused, err))
		return nil
	}
	for _, m := range models {
		switch err := p.checkModel(p.in.name, m); {
		case err != nil:
			p.notes = append(p.notes, noteOf(pod, reasonRefused, err))
		case !slices.Contains(claimsOf(pod), m.ClaimName()):
			p.notes = append(p.notes, note{pod, reasonMissed, m.Address() + missedAdvice, problem.OwnPods})
		default:
			provided = append(provided, m)
		}
	}
	return provided
}

// serve creates or changes the ModelDistribution of a request. It returns what its Pods should know.
//
// A new object has no room, so the hub only lists its source. It then gets exactly the room that it needs. Models that
// are packed at the same time therefore cannot exceed the limit together, and neither can a source that grows.
func (p *planner) serve(r *request) note {
	name := r.ClaimName()
	md := p.models[name]
	var claim *corev1.PersistentVolumeClaim
	if i := slices.IndexFunc(p.in.claims, func(c corev1.PersistentVolumeClaim) bool { return c.Name == name }); i >= 0 {
		claim = &p.in.claims[i]
	}
	switch err := p.checkName(r.Model, md, claim); {
	case err != nil:
		return note{reason: reasonNameTaken, message: err.Error() + ", and create the Pod again", needs: problem.NeedsOf(err)}
	case md == nil:
		return p.add(r)
	case !isOwn(md):
		return r.describe(md, "")
	case isFreed(md):
		return p.wake(r, md)
	case md.Status.NeededBytes > reserved(md):
		return p.grant(r, md)
	}
	// A Secret that works is replaced only when no Pod names it any more.
	fails := md.Status.Digest == "" && failure(md) != nil
	if source := &md.Spec.ModelSource; fails || r.Secret != "" && !r.secrets[sources.SecretName(source)] {
		want := p.specOf(r.Model).ModelSource
		want.AllowIncomplete = want.AllowIncomplete || source.AllowIncomplete // a person may have set it
		if !equality.Semantic.DeepEqual(&want, source) {
			*source = want
			return note{}
		}
	}
	if !fails {
		return r.describe(md, "")
	}
	return r.describe(md, p.helmCommand(nil, reserved(md)))
}

// add creates the ModelDistribution of a request, without room.
func (p *planner) add(r *request) note {
	if end := r.restoreEnds(); p.now.Before(end) {
		p.planAgainAt(end)
		return note{reason: reasonPreparing, message: r.Address() + " waits up to two minutes for the restore of its ModelDistribution"}
	}
	name := r.ClaimName()
	md := &v1alpha1.ModelDistribution{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: p.in.name, Name: name,
			Labels: map[string]string{modeluse.ManagedLabel: modeluse.ManagedMark(p.in.name, name)},
		},
		Spec: p.specOf(r.Model),
	}
	md.Spec.MaxBytes, md.Spec.Targets.Registries = new(int64), p.registriesOf(p.in.name)
	refusal, ok := p.count(r, md)
	if ok {
		p.create = append(p.create, md)
	}
	return refusal
}

// restoreEnds returns until when a restore may bring the model's object, or the zero time. Velero
// restores Pods first, and would then skip the object that knows their commit.
func (r *request) restoreEnds() time.Time {
	const restoreTime = 2 * time.Minute
	for _, pod := range r.pods {
		if pod.Labels["velero.io/restore-name"] != "" {
			return pod.CreationTimestamp.Add(restoreTime)
		}
	}
	return time.Time{}
}

func (p *planner) planAgainAt(t time.Time) {
	if p.next.IsZero() || t.Before(p.next) {
		p.next = t
	}
}

// count adds md to the models that count, if the namespace may have one more.
func (p *planner) count(r *request, md *v1alpha1.ModelDistribution) (refusal note, ok bool) {
	wanted := p.counted.with(md.Name, versionOf(md))
	if p.countFits(wanted) {
		p.counted = wanted
		return note{}, true
	}
	what := fmt.Sprintf("%s has to wait: this namespace may have only %s. ", r.Address(), words.Count(p.MaxModels, "model", "models"))
	if p.makeRoom(wanted, p.countFits) {
		return note{reason: reasonLimit, message: what + removesUnused}, false
	}
	advice := "End Pods with other models, or run `" + p.helmCommand(wanted, 0) + "`"
	return p.overLimit(what, advice, problem.Helm), false
}

// overLimit returns the note for a model that waits until a person makes room.
func (p *planner) overLimit(what, advice string, needs problem.Needs) note {
	kept := p.keptModels()
	if kept != "" {
		needs |= problem.Models
	}
	return note{reason: reasonLimit, message: what + kept + advice, needs: needs}
}

const removesUnused = "Shoal removes unused models within a minute"

// grant gives md the room that it needs.
func (p *planner) grant(r *request, md *v1alpha1.ModelDistribution) note {
	grown := versionOf(md)
	grown.bytes = min(md.Status.NeededBytes, maxBytes)
	wanted := p.counted.with(md.Name, grown)
	if p.bytesFit(wanted) {
		md.Spec.MaxBytes, p.counted = new(grown.bytes), wanted
		return note{}
	}
	what := fmt.Sprintf("%s has %s, and this namespace may have only %s. ", r.Address(), size(grown.bytes), size(p.MaxBytes))
	if _, total := wanted.usage(); grown.bytes <= p.MaxBytes {
		what = fmt.Sprintf("%s has %s, and only %s of this namespace's %s are free. ",
			r.Address(), size(grown.bytes), size(max(p.MaxBytes-total+grown.bytes, 0)), size(p.MaxBytes))
	}
	if p.makeRoom(wanted, p.bytesFit) {
		return note{reason: reasonLimit, message: what + removesUnused}
	}
	advice := fmt.Sprintf("To make room, run `%s`. %s. %s",
		p.helmCommand(wanted, grown.bytes), p.diskAdvice(grown.bytes), smallerChoice(md.Status.Warnings))
	return p.overLimit(what, advice, problem.Helm|problem.Doctor)
}
