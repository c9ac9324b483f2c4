package bucket

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"sync"
	"sync/atomic"

	"github.com/shoal-project/shoal/internal/cloud"
	"github.com/shoal-project/shoal/internal/retry"
)

// This file reads a bucket for which no access key was named. The sources of all stores call it.
//
// Such a bucket is public, or a role may read it. Neither way covers the other: a store can refuse
// a role what it gives to everybody. So a refused request is sent once more in the other way.

// RoleCredentials returns the role's credentials for a request to u. The error is
// retry.ErrTransient, or a *CredentialsError.
func RoleCredentials(ctx context.Context, role *cloud.Role, u *url.URL) (Credentials, error) {
	keys, err := role.Keys(ctx, u)
	if errors.Is(err, retry.ErrTransient) {
		return Credentials{}, err
	}
	if err != nil {
		return Credentials{}, &CredentialsError{Reason: err.Error()}
	}
	return Credentials{AccessKeyID: keys.ID, AccessKeySecret: keys.Secret, SecurityToken: keys.Token}, nil
}

// OptionalRole implements Requests. Signed must get its keys from Role.
type OptionalRole struct {
	Role             *cloud.Role
	Signed, Unsigned Requests

	once      sync.Once
	signFirst atomic.Bool // the way that worked last
}

// send calls request in one way, and after a refusal in the other.
func (r *OptionalRole) send(ctx context.Context, request func(Requests) error) error {
	r.once.Do(func() { r.signFirst.Store(r.Role.Configured(ctx)) })
	var signedErr, unsignedErr error
	first := r.signFirst.Load()
	for _, sign := range []bool{first, !first} {
		way, err := r.Unsigned, &unsignedErr
		if sign {
			way, err = r.Signed, &signedErr
		}
		if *err = request(way); !denied(*err) {
			r.signFirst.Store(sign)
			return *err
		}
	}
	noKeys, ok := errors.AsType[*CredentialsError](signedErr)
	if !ok || r.Role.Configured(ctx) {
		return signedErr
	}
	if refusal, ok := errors.AsType[*Refusal](unsignedErr); ok && refusal.Advice == "" {
		refusal.Advice = "not everybody may read it, and no credentials were given: " + noKeys.Reason
	}
	return unsignedErr
}

// denied reports whether other credentials, or none, may get another answer.
func denied(err error) bool {
	if r, ok := errors.AsType[*Refusal](err); ok {
		if r.Code == "PublicAccessNotPermitted" || r.Code == "ResourceNotFound" {
			return true // Azure's 409 and 404 for a private container
		}
		return r.Code != "InvalidObjectState" && // an archived object
			(r.Status == http.StatusBadRequest || r.Status == http.StatusUnauthorized || r.Status == http.StatusForbidden)
	}
	_, noKeys := errors.AsType[*CredentialsError](err)
	return noKeys || errors.Is(err, retry.ErrTransient)
}

// List implements Requests.
func (r *OptionalRole) List(ctx context.Context, prefix, token string) (page []Object, next string, err error) {
	err = r.send(ctx, func(way Requests) error {
		page, next, err = way.List(ctx, prefix, token)
		return err
	})
	return page, next, err
}

// Head implements Requests.
func (r *OptionalRole) Head(ctx context.Context, o Object) (size int64, checksum string, err error) {
	err = r.send(ctx, func(way Requests) error {
		size, checksum, err = way.Head(ctx, o)
		return err
	})
	return size, checksum, err
}

// Get implements Requests.
func (r *OptionalRole) Get(ctx context.Context, o Object, offset, length int64) (answer *http.Response, err error) {
	err = r.send(ctx, func(way Requests) error {
		answer, err = way.Get(ctx, o, offset, length) //nolint:bodyclose // the caller closes it
		return err
	})
	return answer, err
}

// Close implements Requests.
func (r *OptionalRole) Close() {
	r.Signed.Close()
	r.Unsigned.Close()
}
