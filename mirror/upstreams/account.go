package upstreams

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"strings"
	"sync"
	"time"

	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/shoal-project/shoal/internal/cloud"
	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/fleetregistry"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/tracker/wire"
)

// An Account names the credentials with which the mirror reads from an upstream. It is a part of Repository, so that
// what one account was allowed to read is never sent to another one.
type Account string

const (
	// OwnAccount reads with the credentials in the mirror's configuration.
	OwnAccount Account = ""
	// Anonymous reads without credentials.
	Anonymous Account = "everyone"
	// ECRAccount reads with temporary credentials for Amazon ECR, from the mirror's own role.
	ECRAccount Account = "ecr"

	// ACRPrefix is the prefix of accounts with temporary credentials for an instance of Alibaba Cloud Container
	// Registry (ACR). The instance's ID follows. The mirror obtains the credentials through its own role.
	ACRPrefix = "acr/"
	// ClusterPrefix is the prefix of accounts with the login that a ModelReplica names.
	ClusterPrefix = "cluster/"
	// PodPrefix is the prefix of accounts with the login that a Pod provides.
	PodPrefix = "pod/"
)

func (a Account) isPod() bool { return strings.HasPrefix(string(a), PodPrefix) }

func (a Account) usesRole() bool { return a == ECRAccount || strings.HasPrefix(string(a), ACRPrefix) }

// NameOnDisk returns the account's name for use on disk. The name contains neither credentials nor a hash of them. ok
// is false for Pods, about which the mirror writes nothing to disk.
func (a Account) NameOnDisk() (name string, ok bool) {
	name, _, _ = strings.Cut(string(a), "|")
	return name, !a.isPod()
}

// Logins holds the user names and passwords of accounts, in memory only. Those of Pods are removed loginTime after
// their last use. Those of clusters stay while a desired model names them.
type Logins struct {
	salt [16]byte // hides the passwords: accounts contain a hash of them

	ecr auth.CredentialFunc // see NewLogins

	mu        sync.Mutex
	byAccount map[Account]*heldLogin
}

type heldLogin struct {
	wire.Login
	used time.Time
}

const (
	// loginTime is how long a Pod's login, or a login that its cluster has replaced, is kept after its last use.
	// Running transfers keep using their login.
	loginTime = 10 * time.Minute
	// maxLogins limits the number of logins, because nodes can make up any number of Pod logins. At the limit, a new
	// login evicts a Pod's login. Cluster logins count toward the limit, but are never evicted.
	maxLogins = 1 << 14
)

// NewLogins returns empty Logins. ecr finds the credentials of ECRAccount; it may be nil.
func NewLogins(ecr auth.CredentialFunc) *Logins {
	l := &Logins{ecr: ecr, byAccount: map[Account]*heldLogin{}}
	_, _ = rand.Read(l.salt[:]) // never fails (crypto/rand)
	return l
}

// AccountFor returns the account that uses login. prefix is PodPrefix, or ClusterPrefix with the cluster's name.
func (l *Logins) AccountFor(prefix string, login wire.Login, now time.Time) Account {
	sum := sha256.New()
	sum.Write(l.salt[:])
	sum.Write([]byte(login.Username + "\x00" + login.Password))
	a := Account(prefix + "|" + hex.EncodeToString(sum.Sum(nil)[:16]))
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.byAccount[a] == nil && len(l.byAccount) >= maxLogins {
		for other := range l.byAccount {
			if other.isPod() { // a Pod that still needs this login sends it again
				delete(l.byAccount, other)
				break
			}
		}
	}
	l.byAccount[a] = &heldLogin{login, now}
	return a
}

// forgetUnused removes logins that were not used for loginTime, except those of accounts for which keep returns true.
func (l *Logins) forgetUnused(now time.Time, keep func(Account) bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for a, held := range l.byAccount {
		if now.Sub(held.used) > loginTime && !keep(a) {
			delete(l.byAccount, a)
		}
	}
}

// Run removes unused logins until ctx ends, except those of accounts for which keep returns true.
func (l *Logins) Run(ctx context.Context, keep func(Account) bool) {
	for now := range concurrent.Ticks(ctx, time.Minute, nil) {
		l.forgetUnused(now, keep)
	}
}

// errLoginGone means that an account's login is no longer in memory. The next request provides the login again.
var errLoginGone = errors.New("the credentials for it are not here any more; ask again")

func (l *Logins) credential(a Account) (auth.Credential, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	held := l.byAccount[a]
	if held == nil {
		return auth.EmptyCredential, errLoginGone
	}
	held.used = time.Now()
	return auth.Credential{Username: held.Username, Password: held.Password}, nil
}

// ACR finds temporary credentials of an instance of Alibaba Cloud Container Registry. registry is the host in image
// references. The error says why no credentials are available.
type ACR func(instance, registry string) (auth.CredentialFunc, error)

// credentialsFor is credentials for one repository. A fleet's registry has the models of all
// namespaces, so it must work without rights for the node's role, which any Pod can get.
func (u *Client) credentialsFor(repo Repository) registry.Logins {
	find := u.credentials(repo.account)
	if !repo.account.usesRole() || !fleetregistry.IsReserved(repo.Name) {
		return find
	}
	return func(ctx context.Context, asked, repository string) (auth.Credential, error) {
		if err := cloud.CheckPodIdentity(ctx, u.cfg.Name); err != nil {
			return auth.EmptyCredential, err
		}
		return find(ctx, asked, repository)
	}
}

// credentials finds the credentials of an account. Only the upstream's own host gets them.
func (u *Client) credentials(a Account) registry.Logins {
	switch a {
	case OwnAccount:
		return u.cfg.Credential
	case Anonymous:
		return noLogins
	}
	host, _, _ := strings.Cut(u.cfg.Registry, "/")
	return func(ctx context.Context, asked, repository string) (auth.Credential, error) {
		if !registry.SameHost(asked, host) {
			return auth.EmptyCredential, nil
		}
		if instance, ok := strings.CutPrefix(string(a), ACRPrefix); ok {
			return u.acrCredential(ctx, instance, host, repository)
		}
		if a == ECRAccount {
			return u.ecrCredential(ctx, host, repository)
		}
		return u.logins.credential(a)
	}
}

// noLogins implements registry.Logins.
func noLogins(context.Context, string, string) (auth.Credential, error) {
	return auth.EmptyCredential, nil
}

// configuredCredential returns the mirror's configured credentials for the upstream, which may be empty.
func (u *Client) configuredCredential(
	ctx context.Context, host, repository string,
) (auth.Credential, error) {
	found, err := u.cfg.Credential(ctx, host, repository)
	u.hasLogin.Store(found != auth.EmptyCredential)
	return found, err
}

// ecrCredential returns the mirror's configured credentials for the upstream, or else those of its role.
func (u *Client) ecrCredential(
	ctx context.Context, host, repository string,
) (auth.Credential, error) {
	found, err := u.configuredCredential(ctx, host, repository)
	if err != nil || found != auth.EmptyCredential || u.logins.ecr == nil {
		return found, err
	}
	return u.logins.ecr(ctx, u.cfg.Name)
}

// acrCredential returns the mirror's configured credentials for the upstream, or else temporary ones of an ACR
// instance. If the mirror has no role, or the role lacks rights, it returns empty credentials: the image may be
// public. If the registry then refuses, the error names both causes (see noRole).
func (u *Client) acrCredential(
	ctx context.Context, instance, host, repository string,
) (auth.Credential, error) {
	if found, err := u.configuredCredential(ctx, host, repository); err != nil || found != auth.EmptyCredential {
		return found, err
	}
	if u.acr == nil {
		return auth.EmptyCredential, nil
	}
	find, err := u.acr(instance, u.cfg.Name)
	if err != nil {
		u.noRole.Store(ACRPrefix+instance, err)
		return auth.EmptyCredential, nil //nolint:nilerr // it is reported if the registry wants credentials
	}
	found, err := find(ctx, u.cfg.Name)
	if e, ok := errors.AsType[acrError](err); ok && (e.Refused() || e.NoKeys()) {
		u.noRole.Store(ACRPrefix+instance, err)
		return auth.EmptyCredential, nil
	}
	if err == nil {
		u.noRole.Delete(ACRPrefix + instance)
	}
	return found, err
}

// whyNoRole returns why an account got no temporary credentials. It is nil if it got some, or needed none.
func (u *Client) whyNoRole(a Account) error {
	err, _ := u.noRole.Load(string(a))
	why, _ := err.(error)
	return why
}
