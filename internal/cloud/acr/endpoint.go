package acr

import (
	"cmp"
	"context"
	"errors"
	"net/url"
	"time"

	"github.com/shoal-project/shoal/internal/cloud/tokencache"
)

// ChooseEndpoints returns c with the addresses of the OpenAPI for the registry at hostname. reach
// maps hosts to other addresses. If c has an Endpoint, only reach changes it.
//
// A registry's VPC name leads to the OpenAPI inside the VPC, and then to the public one: a network
// in another region can have a route to the registry, and none to the OpenAPI beside it.
func (c Config) ChooseEndpoints(hostname string, reach map[string]string) Config {
	reached := func(address string) string {
		u, err := url.Parse(address)
		if err != nil {
			return ""
		}
		return reach[u.Host]
	}
	public := Endpoint(c.Region, false)
	if c.Endpoint == "" {
		host, _ := ParseHost(hostname)
		c.Endpoint, c.fallback = Endpoint(c.Region, host.Network != ""), cmp.Or(reached(public), public)
	}
	// Users may give reach the public name, even if the default is the name inside the VPC.
	c.Endpoint = cmp.Or(reached(c.Endpoint), reached(public), c.Endpoint)
	if c.fallback == c.Endpoint {
		c.fallback = ""
	}
	return c
}

// vpcTime is how long the first try waits for an endpoint that has a fallback. Without a route,
// no answer comes, and a proxy could use up the whole time of the renewal.
const vpcTime = 3 * time.Second

// callEndpoints is callOpenAPI for the endpoint, and then for its fallback. That also follows a
// refusal, because a policy may allow only the caller's public address.
func (l *Login) callEndpoints(ctx context.Context, keys Keys, try int) (tokencache.Token, time.Duration, error) {
	if l.cfg.fallback == "" {
		return l.callOpenAPI(ctx, l.cfg.Endpoint, keys)
	}
	limited := ctx
	if try == 0 {
		var cancel context.CancelFunc
		limited, cancel = context.WithTimeout(ctx, vpcTime)
		defer cancel()
	}
	token, life, firstErr := l.callOpenAPI(limited, l.cfg.Endpoint, keys)
	if firstErr == nil {
		return token, life, nil
	}
	token, life, err := l.callOpenAPI(ctx, l.cfg.fallback, keys)
	if failed, ok := errors.AsType[*Error](err); ok && failed.Status == 0 {
		return token, life, firstErr // a private network usually has no internet, so that error says less
	}
	return token, life, err
}
