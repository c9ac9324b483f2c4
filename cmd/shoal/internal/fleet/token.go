package fleet

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	authorizationv1 "k8s.io/api/authorization/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/shoal-project/shoal/controller/clusters"
)

const (
	// DefaultTokenLife is also the most that some managed clusters allow.
	DefaultTokenLife = 24 * time.Hour
	// minTokenLife is the least that Kubernetes allows, and maxTokenLife the most that the policy shoal-hub-tokens does.
	minTokenLife, maxTokenLife = 10 * time.Minute, 30 * 24 * time.Hour
	// anchorType is the type of the empty Secret to which a hub's short-lived tokens are bound.
	anchorType corev1.SecretType = "shoal.dev/token-anchor"
)

// token is a token of the ServiceAccount for hubs.
type token struct {
	text string
	// secret is the name of the Secret in the cluster whose deletion revokes the token, and all that the hub gets with it.
	secret string
	// life is 0 if the token does not expire.
	life time.Duration
	// ca is the certificate authority of the cluster, if it is known.
	ca []byte
}

// tokenLife returns how long the tokens of a cluster are valid. It returns 0 unless the
// hub can certainly renew them.
func (h *Hub) tokenLife(ctx context.Context, c *Cluster, wanted time.Duration) (time.Duration, error) {
	if wanted = cmp.Or(wanted, DefaultTokenLife); wanted < minTokenLife || wanted > maxTokenLife {
		return 0, fmt.Errorf("a token cannot be valid for %s: give between 10m and 720h", wanted)
	}
	review, err := c.client.AuthorizationV1().LocalSubjectAccessReviews(c.namespace).Create(ctx, &authorizationv1.LocalSubjectAccessReview{
		ObjectMeta: metav1.ObjectMeta{Namespace: c.namespace},
		Spec: authorizationv1.SubjectAccessReviewSpec{
			User: "system:serviceaccount:" + c.namespace + ":" + account,
			ResourceAttributes: &authorizationv1.ResourceAttributes{
				Namespace: c.namespace, Verb: "create", Resource: "serviceaccounts", Subresource: "token", Name: account,
			},
		},
	}, metav1.CreateOptions{})
	if err != nil {
		return 0, fmt.Errorf("the cluster: %w", err)
	}
	if !review.Status.Allowed || h.engine == "" {
		return 0, nil
	}
	return wanted, nil
}

// createToken creates a token for a hub. If life is 0, it is valid until it is revoked.
func (c *Cluster) createToken(ctx context.Context, hub string, life time.Duration) (token, error) {
	_, err := c.client.CoreV1().ServiceAccounts(c.namespace).Get(ctx, account, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return token{}, fmt.Errorf("%w in namespace %s", ErrNotInstalled, c.namespace)
	}
	if err != nil {
		return token{}, fmt.Errorf("the cluster: %w", err)
	}
	secret := &corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{GenerateName: account + "-", Labels: map[string]string{clusters.HubLabel: hub}},
		Type:       anchorType,
	}
	if life == 0 {
		secret.Type, secret.Annotations = corev1.SecretTypeServiceAccountToken, map[string]string{corev1.ServiceAccountNameKey: account}
	}
	if secret, err = c.client.CoreV1().Secrets(c.namespace).Create(ctx, secret, metav1.CreateOptions{}); err != nil {
		return token{}, fmt.Errorf("the cluster: %w", err)
	}
	var t token
	if life == 0 {
		t, err = c.awaitLastingToken(ctx, secret.Name)
	} else {
		t, err = c.requestToken(ctx, secret, life)
	}
	if err != nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
		defer cancel()
		return token{}, errors.Join(fmt.Errorf("the cluster: %w", err), c.deleteToken(ctx, secret.Name))
	}
	return t, nil
}

// requestToken returns a short-lived token that is bound to anchor. The cluster may shorten its life.
func (c *Cluster) requestToken(ctx context.Context, anchor *corev1.Secret, life time.Duration) (token, error) {
	issued, err := c.client.CoreV1().ServiceAccounts(c.namespace).CreateToken(ctx, account, &authenticationv1.TokenRequest{
		Spec: authenticationv1.TokenRequestSpec{
			ExpirationSeconds: new(int64(life.Seconds())),
			BoundObjectRef:    &authenticationv1.BoundObjectReference{APIVersion: "v1", Kind: "Secret", Name: anchor.Name, UID: anchor.UID},
		},
	}, metav1.CreateOptions{})
	if err != nil {
		return token{}, err
	}
	t := token{text: issued.Status.Token, secret: anchor.Name, life: life}
	if seconds := issued.Spec.ExpirationSeconds; seconds != nil {
		t.life = time.Duration(*seconds) * time.Second
	}
	root, err := c.client.CoreV1().ConfigMaps(c.namespace).Get(ctx, "kube-root-ca.crt", metav1.GetOptions{})
	if err == nil { // otherwise the check of the token says whether the CA is needed
		t.ca = []byte(root.Data[corev1.ServiceAccountRootCAKey])
	}
	return t, nil
}

// awaitLastingToken waits until Kubernetes has put a token into a Secret.
func (c *Cluster) awaitLastingToken(ctx context.Context, name string) (t token, err error) {
	err = wait.PollUntilContextTimeout(ctx, 100*time.Millisecond, 30*time.Second, true, func(ctx context.Context) (bool, error) {
		secret, err := c.client.CoreV1().Secrets(c.namespace).Get(ctx, name, metav1.GetOptions{})
		if err != nil {
			return false, err
		}
		t = token{text: string(secret.Data[corev1.ServiceAccountTokenKey]), secret: name, ca: secret.Data[corev1.ServiceAccountRootCAKey]}
		return t.text != "", nil
	})
	if wait.Interrupted(err) {
		err = errors.New("it has not filled in the token after 30 seconds: check that its kube-controller-manager runs")
	}
	return t, err
}

func (c *Cluster) deleteToken(ctx context.Context, token string) error {
	err := c.client.CoreV1().Secrets(c.namespace).Delete(ctx, token, metav1.DeleteOptions{})
	if err != nil && !apierrors.IsNotFound(err) {
		return fmt.Errorf("the cluster: %w", err)
	}
	return nil
}

// revokeTokens deletes the tokens of a hub, except one, and returns how many it deleted.
func (c *Cluster) revokeTokens(ctx context.Context, hub, except string) (int, error) {
	list, err := c.client.CoreV1().Secrets(c.namespace).List(ctx, metav1.ListOptions{LabelSelector: clusters.HubLabel + "=" + hub})
	if err != nil {
		return 0, fmt.Errorf("the cluster: %w", err)
	}
	n := 0
	for _, s := range list.Items {
		if s.Name == except || s.Type != anchorType && s.Type != corev1.SecretTypeServiceAccountToken {
			continue
		}
		if err := c.deleteToken(ctx, s.Name); err != nil {
			return n, err
		}
		n++
	}
	return n, nil
}
