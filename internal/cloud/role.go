package cloud

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"sync/atomic"

	"github.com/shoal-project/shoal/internal/cloud/acr"
	"github.com/shoal-project/shoal/internal/text/problem"
)

// Keys sign requests.
type Keys = acr.Keys

// Chain is the credential chain of one cloud: *AWS, *Alibaba, *Google or *Azure.
type Chain interface {
	// configured reports whether the environment or a profile names credentials. If not, only the
	// machine's metadata service is left, and a laptop waits for that in vain. It sends no request.
	configured(ctx context.Context) bool
	keys(ctx context.Context) (Keys, error)
	// ownsBucketHost reports whether HOST[:PORT] belongs to the cloud's object store.
	ownsBucketHost(host string) bool
	// advice tells the user of a command how to give credentials.
	advice() string
}

// podAdvice says how Shoal's Pods get a role.
const podAdvice = "name a secret, or give a role to the ServiceAccount shoal-controller, " +
	"or to shoal-pack for packing Jobs (Helm value cloudIdentity)"

// Role gives the keys for a bucket for which no access key was named.
type Role struct {
	chain     Chain
	policy    *Policy // nil for the user of a command
	namespace string
	gaveKeys  atomic.Bool // so the machine has a role, even if none is configured
}

// Role returns the role for a ModelDistribution of a namespace.
func (p Policy) Role(chain Chain, namespace string) *Role {
	return &Role{chain: chain, policy: &p, namespace: namespace}
}

// UserRole returns the role for the user of a command. The credentials that the user has configured
// go to the endpoint that the user names. Those of the machine go only to the cloud's own endpoints.
func UserRole(chain Chain) *Role { return &Role{chain: chain} }

// Configured reports whether Keys is worth a call before a bucket has asked for credentials.
func (r *Role) Configured(ctx context.Context) bool {
	return (r.policy == nil || r.policy.Permit(r.namespace) == nil) && r.chain.configured(ctx)
}

// Keys returns current keys for a request to u. The request must not follow redirects.
func (r *Role) Keys(ctx context.Context, u *url.URL) (Keys, error) {
	if err := r.permit(ctx, u); err != nil {
		return Keys{}, err
	}
	keys, err := r.chain.keys(ctx)
	switch {
	case err == nil:
		r.gaveKeys.Store(true)
		return keys, nil
	case r.gaveKeys.Load() || r.chain.configured(ctx):
		return Keys{}, explainKeys(err)
	case r.policy == nil:
		return Keys{}, fmt.Errorf("%s: %w", r.chain.advice(), err)
	}
	return Keys{}, problem.Needing(problem.Helm, fmt.Errorf("%s: %w", podAdvice, err))
}

// Forget drops a bearer token that a store has refused.
func (r *Role) Forget(token string) {
	if cache, ok := r.chain.(interface{ Forget(token string) }); ok {
		cache.Forget(token)
	}
}

func (r *Role) permit(ctx context.Context, u *url.URL) error {
	own := u.Scheme == "https" && r.chain.ownsBucketHost(strings.ToLower(u.Host))
	if r.policy == nil {
		if own || r.chain.configured(ctx) {
			return nil
		}
		return errors.New(r.chain.advice())
	}
	if err := r.policy.Permit(r.namespace); err != nil {
		return err
	}
	if own || r.policy.lists(u) {
		return nil
	}
	return problem.New("the hub's role is only for the cloud's own endpoints").Advise(problem.Helm,
		"name a secret, or have %s://%s added to the Helm value hub.roles.endpoints (--role-endpoints)",
		u.Scheme, u.Host)
}
