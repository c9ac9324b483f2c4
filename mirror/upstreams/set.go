package upstreams

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/internal/model/draft"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
	"github.com/shoal-project/shoal/mirror/internal/background"
)

// maxNamed limits the number of registries that only ModelReplicas name. A fleet normally has only a few. Without a
// limit, everyone who can create a ModelDistribution could make the mirror connect to any number of hosts.
const maxNamed = 100

// maxDrafts limits the hosts of drafts, which do not count as registries. It is twice the 256 drafts of a controller,
// because a desired set may still name drafts that have ended.
const maxDrafts = 512

// Set are the registries that the mirror reads from: the configured ones, and those that the clusters'
// ModelReplicas name. A replica gives only the name of a registry, so the mirror connects to that name by HTTPS.
// Credentials come from the replicas, too (see account).
type Set struct {
	cfg  SetConfig
	live registry.Liveness
	// draftStreams is the tuner of all drafts, because they share the controller's link. With its own tuner, each would
	// find that more streams pay, at the cost of the others.
	draftStreams *readahead.Tuner

	mu     sync.RWMutex
	byName map[string]*Client
	named  map[string][]string // the registries that replicas name, by cluster
}

// SetConfig configures a Set. Fields without a comment are those of mirror.Config, with their defaults applied.
type SetConfig struct {
	Upstreams []Upstream
	Reach     map[string]Upstream
	Drafts    *Upstream
	Parallel  int
	Retry     registry.Retry
	Stall     time.Duration
	ACR       ACR
	// ChecksNodes means that the mirror knows who asks, and which images they should have. Only then does an
	// upstream without a Credential get the logins of docker, which nobody has chosen for the region.
	ChecksNodes bool
	// Logins has the credentials of accounts.
	Logins *Logins
	// File stores the named registries, for a restart while the tracker is down.
	File string
	// Writer writes File.
	Writer *background.Files
}

func (c SetConfig) streamLimits() readahead.Limits {
	return readahead.Limits{Least: 1, Most: c.Parallel, Total: max(c.Parallel, min(4*c.Parallel, 64)), Far: readahead.FarStreams}
}

// NewSet returns a Set with the configured registries.
func NewSet(cfg SetConfig) (*Set, error) {
	u := &Set{cfg: cfg, byName: map[string]*Client{}, draftStreams: readahead.NewTuner(cfg.streamLimits())}
	for _, up := range cfg.Upstreams {
		if err := u.addConfigured(up); err != nil {
			return nil, err
		}
	}
	return u, nil
}

// Find returns the upstream with this name. The error is ErrUnknownUpstream.
func (u *Set) Find(name string) (*Client, error) {
	u.mu.RLock()
	defer u.mu.RUnlock()
	if up := u.byName[name]; up != nil {
		return up, nil
	}
	return nil, fmt.Errorf("%w %q: no ModelReplica of its clusters names it, and neither does --upstream", ErrUnknownUpstream, name)
}

// addConfigured adds an upstream of Config.Upstreams.
func (u *Set) addConfigured(cfg Upstream) error {
	if cfg.Registry == "" {
		cfg.Registry = cfg.Name
	}
	if cfg.Name == "" || u.byName[cfg.Name] != nil {
		return fmt.Errorf("upstream %q: each upstream needs a name of its own", cfg.Name)
	}
	return u.add(cfg)
}

func (u *Set) add(cfg Upstream) error {
	switch {
	case cfg.Credential != nil:
	case u.cfg.ChecksNodes:
		var err error
		cfg.Credential, err = registry.DockerLogins()
		if err != nil {
			return fmt.Errorf("upstream %s: %w", cfg.Name, err)
		}
	default:
		cfg.Credential, cfg.skipsDockerLogins = noLogins, true
	}
	up := u.open(cfg)
	if _, err := up.Client(Repository{Upstream: cfg.Name, Name: "check"}); err != nil {
		return fmt.Errorf("upstream %s: %w", cfg.Name, err)
	}
	u.byName[cfg.Name] = up
	return nil
}

// Load opens the registries that replicas named when the mirror last ran.
func (u *Set) Load() error {
	var named map[string][]string
	if err := disk.IgnoreMissing(disk.ReadJSON(u.cfg.File, &named)); err != nil {
		return fmt.Errorf("registries that replicas name: %w", err)
	}
	_, err := u.update(named, false)
	return err
}

// SetNamed replaces the registries that replicas name, by cluster. If the set is partial, clusters that are missing
// from it keep their registries. The error names registries that cannot be served. All others are served.
func (u *Set) SetNamed(named map[string][]string, partial bool) error {
	changed, err := u.update(named, partial)
	if !changed {
		return err
	}
	u.mu.RLock()
	defer u.mu.RUnlock() // otherwise an older set could be saved last
	return errors.Join(err, u.cfg.Writer.WriteJSON(u.cfg.File, u.named))
}

func (u *Set) update(named map[string][]string, partial bool) (changed bool, err error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	now := map[string][]string{}
	if partial {
		maps.Copy(now, u.named)
	}
	maps.Copy(now, named)
	changed = !maps.EqualFunc(now, u.named, slices.Equal)
	u.named = now
	names, err := u.chooseNamed()
	for name, up := range u.byName {
		if up.cfg.onlyFromReplicas && !slices.Contains(names, name) {
			up.close() // closes idle connections only: running transfers continue
			delete(u.byName, name)
		}
	}
	errs := []error{err}
	for _, name := range names {
		if u.byName[name] == nil {
			errs = append(errs, u.add(u.configOfNamed(name)))
		}
	}
	return changed, errors.Join(errs...)
}

// chooseNamed returns the registries to serve because replicas name them; u.mu is held.
func (u *Set) chooseNamed() (names []string, err error) {
	registries, drafts := map[string][]string{}, map[string][]string{}
	for cluster, all := range u.named {
		for _, name := range all {
			if up := u.byName[name]; up != nil && up.Trusted() {
				continue
			}
			if draft.Is(name) {
				drafts[cluster] = append(drafts[cluster], name)
			} else {
				registries[cluster] = append(registries[cluster], name)
			}
		}
	}
	served := func(name string) bool { return u.byName[name] != nil }
	names, left := shareNamed(registries, served, maxNamed)
	if left != "" {
		err = fmt.Errorf("registry %s is not served: replicas name more than %d registries; configure some with --upstream", left, maxNamed)
	}
	hosts, left := shareNamed(drafts, served, maxDrafts)
	if left != "" {
		err = errors.Join(err, fmt.Errorf("draft %s is not served: replicas name more than %d drafts", left, maxDrafts))
	}
	return append(names, hosts...), err
}

// shareNamed chooses at most `limit` registries out of those that each cluster wants. `left` is the first one that did
// not fit. The clusters take turns, so that a cluster with many registries leaves room for the others. Within a
// cluster, registries that are served already come first, so that a new one does not replace one that is in use.
//
// With a limit of 3, and clusters that want {a: [r1 r2 r3], b: [r4]}, it chooses r1, r4 and r2, and r3 is left.
func shareNamed(wanted map[string][]string, served func(string) bool, limit int) (chosen []string, left string) {
	queues := make([][]string, 0, len(wanted))
	for _, cluster := range slices.Sorted(maps.Keys(wanted)) {
		queue := slices.Clone(wanted[cluster])
		slices.SortStableFunc(queue, func(a, b string) int {
			switch {
			case served(a) == served(b):
				return 0
			case served(a):
				return -1
			}
			return 1
		})
		queues = append(queues, queue)
	}
	for turn, more := 0, true; more; turn++ {
		more = false
		for _, queue := range queues {
			if turn >= len(queue) {
				continue
			}
			more = true
			name := queue[turn]
			if slices.Contains(chosen, name) {
				continue
			}
			if len(chosen) == limit {
				return chosen, name
			}
			chosen = append(chosen, name)
		}
	}
	return chosen, ""
}

// configOfNamed says how the mirror reaches a registry that only replicas name.
func (u *Set) configOfNamed(name string) Upstream {
	cfg := Upstream{Name: name, Registry: name, Credential: noLogins, onlyFromReplicas: true}
	if at, ok := u.cfg.Reach[name]; ok {
		cfg.Registry, cfg.PlainHTTP, cfg.TLS = at.Registry, at.PlainHTTP, at.TLS
	}
	if id, isDraft := draft.IDOf(name); isDraft && u.cfg.Drafts != nil {
		at := u.cfg.Drafts
		cfg.Registry, cfg.PlainHTTP, cfg.TLS, cfg.OwnTLS, cfg.Direct = at.Registry+"/"+id, at.PlainHTTP, at.TLS, at.OwnTLS, true
	}
	return cfg
}

// Close closes idle connections.
func (u *Set) Close() {
	u.mu.RLock()
	defer u.mu.RUnlock()
	for _, up := range u.byName {
		up.close()
	}
}

// NewLink returns the limits of a further server.
func (u *Set) NewLink() Link {
	limits := u.cfg.streamLimits()
	return Link{ // a stream holds two slots for a moment, because its next range is requested early
		Slots: make(chan struct{}, 2*limits.Total), DirectSlots: make(chan struct{}, maxDirectReads), Streams: readahead.NewTuner(limits),
	}
}

// open makes a client. Requests for manifests use Client.Quick, which gives up sooner.
func (u *Set) open(cfg Upstream) *Client {
	link, live, noRole, hasLogin := u.NewLink(), &u.live, new(sync.Map), new(atomic.Bool)
	link.Limit = cfg.limiter()
	if draft.Is(cfg.Name) {
		live = new(registry.Liveness) // all drafts have the controller's address, and one silent source must not fail the others
		link.Streams = u.draftStreams
	}
	open := func(retry registry.Retry) *Client {
		return &Client{
			Link: link, cfg: cfg, retry: retry, stall: u.cfg.Stall, clients: map[Repository]*registry.Repository{},
			logins: u.cfg.Logins, acr: u.cfg.ACR, noRole: noRole, hasLogin: hasLogin, live: live,
		}
	}
	retry := u.cfg.Retry
	up := open(retry)
	up.Quick = open(registry.Retry{Tries: min(3, retry.Tries), Base: min(retry.Base, 200*time.Millisecond), Max: min(retry.Max, 2*time.Second)})
	return up
}
