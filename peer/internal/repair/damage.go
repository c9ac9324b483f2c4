package repair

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

// Damage says that the files of a model on this node were wrong.
type Damage struct {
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
	Damage
	manifest digest.Digest
	volumes  []MountID
	ended    time.Time // when it was repaired, or nothing needed the model any more; zero before that
}

// RecentDamages returns the damages that are not repaired, and those that were repaired within keepDamageFor, the oldest
// first.
func (c *Checker) RecentDamages() []Damage {
	c.mu.Lock()
	defer c.mu.Unlock()
	users := c.cfg.Users()
	c.expireDamages(users, time.Now())
	var all []Damage
	for _, r := range c.damages {
		d := r.Damage
		d.Pods = users.podsOf(r)
		all = append(all, d)
	}
	return all
}

// podsOf returns Damage.Pods.
func (u Users) podsOf(r *damageRecord) (pods []string) {
	for _, v := range u.Mounts {
		if slices.Contains(r.volumes, v.ID) && v.Pod != "" {
			pods = append(pods, v.Pod)
		}
	}
	slices.Sort(pods)
	return slices.Compact(pods)
}

// expireDamages drops old records. Damage that nothing will repair or read expires like a repaired one. c.mu is held.
func (c *Checker) expireDamages(users Users, now time.Time) {
	for _, r := range c.damages {
		if r.ended.IsZero() && len(users.ownersOf(r.manifest)) == 0 && len(users.podsOf(r)) == 0 {
			r.ended = now
		}
	}
	c.damages = slices.DeleteFunc(c.damages, func(r *damageRecord) bool {
		return !r.ended.IsZero() && now.Sub(r.ended) > keepDamageFor
	})
}

// NoteDamage records damage of an image, once for each model that has the image. Until the repair, the first
// cause stays.
func (c *Checker) NoteDamage(manifest digest.Digest, cause string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	before, now := len(c.damages), time.Now()
	recordOf := func(model, reference string) *damageRecord {
		for _, r := range c.damages {
			if r.manifest == manifest && r.Model == model && r.Reference == reference && r.ended.IsZero() {
				return r
			}
		}
		r := &damageRecord{Damage: Damage{Model: model, Reference: reference, Cause: cause, At: now}, manifest: manifest}
		c.damages = append(c.damages, r)
		return r
	}
	users := c.cfg.Users()
	for _, o := range users.ownersOf(manifest) {
		if o.Name != "" {
			recordOf(o.Name, o.Reference)
		}
	}
	for _, v := range users.Mounts {
		if v.Manifest != manifest {
			continue
		}
		if r := recordOf(v.Model, v.Reference); !slices.Contains(r.volumes, v.ID) {
			r.volumes = append(r.volumes, v.ID)
		}
	}
	if len(c.damages) > before {
		c.damages = slices.Delete(c.damages, 0, max(0, len(c.damages)-maxDamages))
		c.cfg.DamagesChanged()
	}
}

// NoteRepair records that the files of an image are right.
func (c *Checker) NoteRepair(manifest digest.Digest) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range c.damages {
		if r.manifest == manifest && !r.Repaired {
			r.Repaired, r.ended = true, time.Now()
			c.cfg.DamagesChanged()
		}
	}
}

// CauseOfDamage returns the cause of an image's damage that is not repaired yet, or `otherwise`.
func (c *Checker) CauseOfDamage(manifest digest.Digest, otherwise string) (cause string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range c.damages {
		if r.manifest == manifest && r.ended.IsZero() {
			cause = r.Cause
		}
	}
	return cmp.Or(cause, otherwise)
}
