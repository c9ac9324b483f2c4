// Package repair finds files of models that have changed on the disk, withdraws them, and remembers which
// Pods have seen them. Package peer calls it.
//
// A Checker fetches nothing. It alarms the owners of a damaged image. It repairs an image without owners if
// the disk has everything for that.
package repair

import (
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/peer/internal/state"
	"github.com/shoal-project/shoal/peer/transfer"
)

// Config holds the dependencies of a Checker.
type Config struct {
	Store     *store.Store
	Transfers *transfer.Manager
	Saved     state.Folder
	// Pinning is held while a model is withdrawn. The node holds it while it pins files for a volume.
	Pinning sync.Locker
	// Users returns who has the images now. It may be called while Pinning is held, and must not call the Checker.
	Users func() Users
	// DamagesChanged is called when there is a new damage or repair to report. It must not block.
	DamagesChanged func()
	Log            *slog.Logger
}

// Users are the models and volumes of a node at one moment.
type Users struct {
	Owners []Owner
	Mounts []Mount
}

// Owner is a model that the node should have. It repairs its own files, because only it can fetch pieces.
type Owner struct {
	Name, Reference string
	Manifest        digest.Digest // "" while its image is unknown
	Dir             string        // "" while its files are not available
	Alarm           Alarm
}

// Mount is a volume.
type Mount struct {
	ID                    MountID
	Model, Reference, Pod string
	Manifest              digest.Digest // "" until it shows files
}

// MountID tells a volume from a later one with the same target.
type MountID struct {
	Target    string
	Requested time.Time
}

func (u Users) ownersOf(manifest digest.Digest) (owners []Owner) {
	for _, o := range u.Owners {
		if o.Manifest == manifest {
			owners = append(owners, o)
		}
	}
	return owners
}

// Alarm tells an Owner to inspect its files. It needs a buffer of one.
type Alarm chan<- struct{}

func (a Alarm) raise() { concurrent.Wake(a) }

// Checker looks for damage in the models of a node, and remembers what was found.
type Checker struct {
	cfg         Config
	withdrawals map[digest.Digest]int // guarded by Config.Pinning

	mu      sync.Mutex      // taken after Config.Pinning
	damages []*damageRecord // the oldest first
}

// NewChecker returns a Checker that knows of no damage.
func NewChecker(cfg Config) *Checker {
	return &Checker{cfg: cfg, withdrawals: map[digest.Digest]int{}}
}

// requestChecks makes the owners of an image inspect its files.
func (c *Checker) requestChecks(manifest digest.Digest) {
	for _, o := range c.cfg.Users().ownersOf(manifest) {
		o.Alarm.raise()
	}
}

// Withdraw makes an image unavailable, unless Withdrawals differs from `withdrawals`.
func (c *Checker) Withdraw(manifest digest.Digest, withdrawals int, why error) error {
	c.cfg.Pinning.Lock()
	defer c.cfg.Pinning.Unlock()
	if c.withdrawals[manifest] != withdrawals {
		return nil
	}
	if damage, ok := errors.AsType[*store.DamageError](why); ok {
		c.NoteDamage(manifest, damage.Error())
	}
	if err := c.cfg.Store.MakeUnavailable(manifest); err != nil && !errors.Is(err, store.ErrNotFound) {
		return err
	}
	c.withdrawals[manifest]++
	c.cfg.Log.Error("a model is withdrawn, because its files are wrong", "digest", manifest, "error", why)
	c.requestChecks(manifest)
	return nil
}

// Withdrawals returns how many times an image was withdrawn because its files were wrong.
func (c *Checker) Withdrawals(manifest digest.Digest) int {
	c.cfg.Pinning.Lock()
	defer c.cfg.Pinning.Unlock()
	return c.withdrawals[manifest]
}
