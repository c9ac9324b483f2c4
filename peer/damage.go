package peer

import (
	"cmp"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"
)

const (
	// keepDamageFor is how long damage is reported after its repair. A repair can take less time than a report.
	keepDamageFor = 10 * time.Minute
	// maxDamages limits the records. The oldest are dropped.
	maxDamages = 100
)

// damage says that the files of a model on this node were wrong.
type damage struct {
	// Model is "" for an image that is not a model of the cluster, such as that of an inline volume.
	Model, Reference string
	// Cause names the file and what is wrong with it, for people.
	Cause string
	At    time.Time
	// Pods are the Pods whose volumes showed the files at that time, and are still mounted. They are sorted.
	Pods     []string
	Repaired bool
}

// damageRecord is what the node remembers of a damage.
type damageRecord struct {
	damage
	manifest digest.Digest
	volumes  []*volume
	ended    time.Time // when it was repaired, or nothing needed the model any more; zero before that
}

// recentDamages returns the damages that are not repaired, and those that were repaired within keepDamageFor, the oldest
// first. p.mu must not be held.
func (p *Peer) recentDamages() []damage {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.expireDamages(time.Now())
	var all []damage
	for _, r := range p.damages {
		d := r.damage
		d.Pods = p.podsOf(r)
		all = append(all, d)
	}
	return all
}

// podsOf returns damage.Pods. p.mu is held.
func (p *Peer) podsOf(r *damageRecord) (pods []string) {
	for _, v := range r.volumes {
		if p.volumes[v.Target] == v && v.Pod != "" {
			pods = append(pods, v.Pod)
		}
	}
	slices.Sort(pods)
	return slices.Compact(pods)
}

// expireDamages drops old records. Damage that nothing will repair or read expires like a repaired one. p.mu is held.
func (p *Peer) expireDamages(now time.Time) {
	for _, r := range p.damages {
		if r.ended.IsZero() && len(p.tasksOf(r.manifest)) == 0 && len(p.podsOf(r)) == 0 {
			r.ended = now
		}
	}
	p.damages = slices.DeleteFunc(p.damages, func(r *damageRecord) bool {
		return !r.ended.IsZero() && now.Sub(r.ended) > keepDamageFor
	})
}

// tasksOf returns the tasks that have this image. p.mu is held.
func (p *Peer) tasksOf(manifest digest.Digest) (tasks []*task) {
	for _, t := range p.tasks {
		if img := t.currentImage(); img != nil && img.Manifest() == manifest {
			tasks = append(tasks, t)
		}
	}
	return tasks
}

// noteDamage records damage of an image, once for each model that has the image. Until the repair, the first cause stays.
func (p *Peer) noteDamage(manifest digest.Digest, cause string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	before, now := len(p.damages), time.Now()
	recordOf := func(model, reference string) *damageRecord {
		for _, r := range p.damages {
			if r.manifest == manifest && r.Model == model && r.Reference == reference && r.ended.IsZero() {
				return r
			}
		}
		r := &damageRecord{damage: damage{Model: model, Reference: reference, Cause: cause, At: now}, manifest: manifest}
		p.damages = append(p.damages, r)
		return r
	}
	for _, t := range p.tasksOf(manifest) {
		if t.model.Name != "" {
			recordOf(t.model.Name, t.model.Reference)
		}
	}
	for _, v := range p.volumes {
		if v.manifest != manifest {
			continue
		}
		if r := recordOf(v.Model, v.reference); !slices.Contains(r.volumes, v) {
			r.volumes = append(r.volumes, v)
		}
	}
	if len(p.damages) > before {
		p.damages = slices.Delete(p.damages, 0, max(0, len(p.damages)-maxDamages))
		p.reportSoon()
	}
}

// noteRepair records that the files of an image are right.
func (p *Peer) noteRepair(manifest digest.Digest) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, r := range p.damages {
		if r.manifest == manifest && !r.Repaired {
			r.Repaired, r.ended = true, time.Now()
			p.reportSoon()
		}
	}
}

// causeOfDamage returns the cause of an image's damage that is not repaired yet, or `otherwise`.
func (p *Peer) causeOfDamage(manifest digest.Digest, otherwise string) (cause string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, r := range p.damages {
		if r.manifest == manifest && r.ended.IsZero() {
			cause = r.Cause
		}
	}
	return cmp.Or(cause, otherwise)
}
