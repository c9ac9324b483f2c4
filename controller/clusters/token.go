package clusters

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/shoal-project/shoal/internal/retry"
)

// renewableToken is a token of a ServiceAccount that expires, and with which the hub can ask for the next one. All tokens
// in this chain are bound to the same Secret in the cluster, the anchor. Deleting the anchor revokes them.
type renewableToken struct {
	text            string
	account         metav1.ObjectMeta
	anchor          authenticationv1.BoundObjectReference
	issued, expires time.Time
}

// parseRenewableToken returns nil for other tokens. It does not verify the signature: the cluster does.
func parseRenewableToken(text string) *renewableToken {
	parts := strings.Split(text, ".")
	if len(parts) != 3 {
		return nil
	}
	var claims struct {
		Issued     int64 `json:"iat"`
		Expires    int64 `json:"exp"`
		Kubernetes struct {
			Namespace string                                `json:"namespace"`
			Account   struct{ Name string }                 `json:"serviceaccount"`
			Secret    authenticationv1.BoundObjectReference `json:"secret"`
		} `json:"kubernetes.io"`
	}
	raw, err := base64.RawURLEncoding.DecodeString(parts[1])
	if err != nil || json.Unmarshal(raw, &claims) != nil {
		return nil
	}
	k := claims.Kubernetes
	if claims.Issued <= 0 || claims.Expires <= claims.Issued || claims.Expires > lastSecond || k.Secret.UID == "" || k.Account.Name == "" {
		return nil
	}
	return &renewableToken{
		text: text, account: metav1.ObjectMeta{Namespace: k.Namespace, Name: k.Account.Name},
		anchor: authenticationv1.BoundObjectReference{APIVersion: "v1", Kind: "Secret", Name: k.Secret.Name, UID: k.Secret.UID},
		issued: time.Unix(claims.Issued, 0), expires: time.Unix(claims.Expires, 0),
	}
}

// lastSecond is in the year 2242. A time.Duration cannot hold a much longer life.
const lastSecond = 1 << 33

func (t *renewableToken) life() time.Duration { return t.expires.Sub(t.issued) }

// renewAt is after a quarter of the token's life. The rest is how long hub or cluster can be down: 18 hours of 24.
func (t *renewableToken) renewAt() time.Time { return t.issued.Add(t.life() / 4) }

// renewalPause is the least time between two renewals, in case the clocks of hub and cluster differ much.
const renewalPause = time.Minute

// renewTokens replaces the token before it expires, until ctx ends. The earlier token stays valid, so neither a failure
// nor a crash locks the hub out.
func (w *watchedCluster) renewTokens(ctx context.Context) {
	var pause time.Duration
	for failures := 0; retry.Sleep(ctx, max(pause, time.Until(w.token.Load().renewAt()))) == nil; {
		token := w.token.Load()
		err := w.renewToken(ctx, token)
		if err == nil || ctx.Err() != nil {
			pause, failures = renewalPause, 0
			continue
		}
		w.log.WarnContext(ctx, "cannot renew the token, trying again", slog.Time("expires", token.expires), slog.Any("error", err))
		pause = retry.Policy{Base: time.Second, Max: renewalPause}.Pause(failures)
		failures++
	}
}

// renewToken stores a new token in the hub's Secret. The connection gets it from there, like any other change.
func (w *watchedCluster) renewToken(ctx context.Context, token *renewableToken) error {
	request := &authenticationv1.TokenRequest{Spec: authenticationv1.TokenRequestSpec{
		ExpirationSeconds: new(int64(token.life().Seconds())), BoundObjectRef: &token.anchor,
	}}
	if err := w.client.SubResource("token").Create(ctx, &corev1.ServiceAccount{ObjectMeta: token.account}, request); err != nil {
		return w.requestError("ask for a token", err)
	}
	fresh := parseRenewableToken(request.Status.Token)
	if fresh == nil || fresh.anchor != token.anchor {
		return errors.New("the cluster has issued a token that cannot be renewed")
	}
	return w.storeToken(ctx, w.Secret, fresh)
}

// storeToken replaces the token in the Secret NAMESPACE/NAME, unless a person has put other credentials there.
func (d *direct) storeToken(ctx context.Context, place string, fresh *renewableToken) error {
	var secret corev1.Secret
	namespace, name, _ := strings.Cut(place, "/")
	if err := d.hubClient.Get(ctx, client.ObjectKey{Namespace: namespace, Name: name}, &secret); err != nil {
		return fmt.Errorf("read Secret %s: %w", place, err)
	}
	old := readSecret(&secret).token
	if old == nil || old.anchor != fresh.anchor {
		return nil
	}
	secret.Data["kubeconfig"] = bytes.ReplaceAll(secret.Data["kubeconfig"], []byte(old.text), []byte(fresh.text))
	if err := d.hubClient.Update(ctx, &secret); err != nil {
		return fmt.Errorf("write Secret %s: %w", place, err)
	}
	return nil
}
