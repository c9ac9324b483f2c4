// Package podtoken identifies the Pod that has sent an HTTP request, by its ServiceAccount token.
//
// Pods get the token from a projected volume. Its audience is "shoal.dev", so other services do not accept it. The
// certificate authority and the report server of packing Jobs call Review for each request.
package podtoken

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	authenticationv1 "k8s.io/api/authentication/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	typedauthenticationv1 "k8s.io/client-go/kubernetes/typed/authentication/v1"
)

// Audience is the audience of the tokens.
const Audience = "shoal.dev"

// Pod is the owner of a token.
type Pod struct {
	Namespace, ServiceAccount string
	// Name and Node are the names of the Pod and its node. Before Kubernetes 1.30, tokens do not name the node.
	Name, Node string
	// UID tells the Pod from others that had the same name.
	UID string
}

// ErrRefused means that a token is missing, expired, revoked, or for another audience.
var ErrRefused = errors.New("no valid ServiceAccount token with the audience " + Audience)

// Reviewer verifies tokens through the API server.
type Reviewer struct {
	Tokens typedauthenticationv1.TokenReviewInterface
}

// Review returns the Pod that has sent r, according to the bearer token. The error is ErrRefused, or an error of the
// API server.
func (v Reviewer) Review(ctx context.Context, r *http.Request) (Pod, error) {
	token, ok := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
	if !ok {
		return Pod{}, ErrRefused
	}
	user, err := v.User(ctx, token, Audience)
	if err != nil {
		return Pod{}, err
	}
	return podOf(user)
}

// User returns the owner of a token for an audience. Errors are those of Review.
func (v Reviewer) User(ctx context.Context, token, audience string) (authenticationv1.UserInfo, error) {
	if token == "" {
		return authenticationv1.UserInfo{}, ErrRefused
	}
	review, err := v.Tokens.Create(ctx, &authenticationv1.TokenReview{
		Spec: authenticationv1.TokenReviewSpec{Token: token, Audiences: []string{audience}},
	}, metav1.CreateOptions{})
	if err != nil {
		return authenticationv1.UserInfo{}, fmt.Errorf("ask the API server about a token: %w", err)
	}
	// An authenticator that does not support audiences accepts every token, and does not return the audience.
	if s := review.Status; !s.Authenticated || !slices.Contains(s.Audiences, audience) {
		return authenticationv1.UserInfo{}, ErrRefused
	}
	return review.Status.User, nil
}

// podOf returns the Pod in the answer of the API server. Tokens that do not belong to a Pod are refused.
func podOf(user authenticationv1.UserInfo) (Pod, error) {
	account, ok := strings.CutPrefix(user.Username, "system:serviceaccount:")
	namespace, name, split := strings.Cut(account, ":")
	extra := func(key string) string {
		if v := user.Extra["authentication.kubernetes.io/"+key]; len(v) == 1 {
			return v[0]
		}
		return ""
	}
	pod := Pod{Namespace: namespace, ServiceAccount: name, Name: extra("pod-name"), Node: extra("node-name"), UID: extra("pod-uid")}
	if !ok || !split || pod.Name == "" {
		return Pod{}, ErrRefused
	}
	return pod, nil
}
