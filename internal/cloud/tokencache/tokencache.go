// Package tokencache shares temporary credentials among concurrent requests: the logins of ACR,
// and the bearer tokens of Google Cloud and Azure.
//
// A token is renewed when it is needed and will expire soon. Until the new one arrives, callers get
// the old one. A caller that gives up does not end the renewal for the others.
package tokencache

import (
	"context"
	"errors"
	"sync"
	"time"
)

// renewalTime limits a renewal, which can take several requests.
const renewalTime = 20 * time.Second

// ErrClosed means that the Cache was closed.
var ErrClosed = errors.New("the login is closed")

// Token has temporary credentials. Using it after Renew starts a renewal. It is not used after Ends.
type Token struct {
	User, Secret string
	Renew, Ends  time.Time
}

// Issuer says how tokens are renewed.
type Issuer struct {
	Fetch func(context.Context) (Token, error)
	// Pause returns how long no renewal starts after Fetch has failed. failures is the number of
	// earlier failures in a row, and left is how long the old token still lasts.
	Pause func(failures int, left time.Duration) time.Duration
}

// Cache has one token. The zero value is ready, and safe for concurrent use.
type Cache struct {
	mu       sync.Mutex
	token    Token     // the latest one
	renewal  *renewal  // nil if none is running
	lastErr  error     // of the last renewal; nil after a success
	failures int       // in a row
	next     time.Time // no renewal starts before this time
	closed   bool
	running  sync.WaitGroup // the renewal
}

// renewal is a running request for a token. token and err are set when done is closed.
type renewal struct {
	done   chan struct{}
	cancel context.CancelFunc
	token  Token
	err    error
}

// Get returns a valid token. The error is that of Fetch, ErrClosed, or the cause of ctx's end.
func (c *Cache) Get(ctx context.Context, issuer Issuer) (Token, error) {
	token, awaited, err := c.tokenOrRenewal(ctx, issuer)
	if awaited == nil {
		return token, err
	}
	select {
	case <-awaited.done:
		return awaited.token, awaited.err
	case <-ctx.Done():
		return Token{}, context.Cause(ctx)
	}
}

func (c *Cache) tokenOrRenewal(ctx context.Context, issuer Issuer) (Token, *renewal, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	valid, pausing := now.Before(c.token.Ends), now.Before(c.next)
	fresh := valid && now.Before(c.token.Renew)
	if !fresh && !pausing && !c.closed && c.renewal == nil {
		c.startRenewal(ctx, issuer)
	}
	switch {
	case valid:
		return c.token, nil, nil
	case c.closed:
		return Token{}, nil, ErrClosed
	case pausing:
		return Token{}, nil, c.lastErr
	}
	return Token{}, c.renewal, nil
}

// startRenewal is called with c.mu held.
func (c *Cache) startRenewal(ctx context.Context, issuer Issuer) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), renewalTime)
	r := &renewal{done: make(chan struct{}), cancel: cancel}
	c.renewal = r
	c.running.Go(func() {
		defer cancel()
		defer close(r.done)
		r.token, r.err = issuer.Fetch(ctx)
		c.mu.Lock()
		defer c.mu.Unlock()
		c.renewal, c.lastErr = nil, r.err
		switch {
		case r.err == nil:
			c.token, c.failures = r.token, 0
		case c.closed:
			r.err = ErrClosed
		default:
			c.next = time.Now().Add(issuer.Pause(c.failures, max(time.Until(c.token.Ends), 0)))
			c.failures++
		}
	})
}

// Forget makes Get fetch another token than this refused one, unless it has done so already.
func (c *Cache) Forget(secret string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.token.Secret == secret {
		c.token, c.next = Token{}, time.Time{}
	}
}

// Close cancels a running renewal, and waits for it. Without Close, it ends within renewalTime.
func (c *Cache) Close() {
	c.mu.Lock()
	c.closed = true
	if c.renewal != nil {
		c.renewal.cancel()
	}
	c.mu.Unlock()
	c.running.Wait()
}
