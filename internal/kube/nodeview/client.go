package nodeview

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"

	"github.com/shoal-project/shoal/internal/stream"
)

const (
	// Path is the route of a Server. With ?own=true, a hub leaves out its members. With ?glance=true, it
	// waits for each cluster only for GlanceWait.
	Path = "/v1/nodes"
	// service is the controller's Service, as the proxy of the API server names it. forwarder leads to the same port,
	// and exists only where the API server cannot reach Pods.
	service, forwarder = "https:shoal-controller:7074", "https:shoal-forwarder:7074"
	// Account is the ServiceAccount whose tokens a Server accepts, if they have this Audience.
	Account, Audience = "shoal-viewer", "shoal.dev/nodes"
	// TokenHeader carries the token, because the API server removes the header Authorization.
	TokenHeader = "Shoal-Token"
	// tokenLife is the shortest that Kubernetes allows. A Client asks for a new token after half of it.
	tokenLife = 10 * time.Minute
	// maxFleet and maxMember limit answers in bytes. A cluster with 200 models on 5,000 nodes has about 2 MB, and up to
	// 12 MB if all its transfers have errors.
	maxFleet, maxMember = 256 << 20, 16 << 20
)

// Client asks the controller of a cluster through its API server. It is safe for concurrent use.
type Client struct {
	core      *typedcorev1.CoreV1Client
	namespace string

	mu      sync.Mutex
	token   string
	renewAt time.Time

	noForwarder atomic.Bool // as long as the controller answers without one
}

// NewClient returns a Client for the Shoal in a namespace. It sends no request.
func NewClient(config *rest.Config, namespace string) (*Client, error) {
	core, err := typedcorev1.NewForConfig(config)
	return &Client{core: core, namespace: namespace}, err
}

// Fleet returns the nodes of the cluster and, on a hub, those of its members. Errors say what to do.
func (c *Client) Fleet(ctx context.Context) (Fleet, error) { return c.get(ctx, scope{}, maxFleet) }

// Glance is Fleet for commands that have more to show than nodes. It returns within seconds. A cluster
// that answers later has an Error.
func (c *Client) Glance(ctx context.Context) (Fleet, error) {
	ctx, cancel := context.WithTimeout(ctx, glanceTimeout)
	defer cancel()
	fleet, err := c.get(ctx, scope{glance: true}, maxFleet)
	if errors.Is(err, context.DeadlineExceeded) {
		err = fmt.Errorf("the controller has not listed the nodes within %s: run shoal doctor", glanceTimeout)
	}
	return fleet, err
}

// scope has the parameters of Path.
type scope struct{ own, glance bool }

func (c *Client) get(ctx context.Context, s scope, limit int64) (Fleet, error) {
	token, err := c.currentToken(ctx)
	if err != nil {
		return Fleet{}, c.explain(err)
	}
	body, err := c.open(ctx, token, s)
	if err != nil {
		if apierrors.IsUnauthorized(err) {
			c.forgetToken() // Shoal may have been installed again
		}
		return Fleet{}, c.explain(err)
	}
	defer body.Close()
	raw, err := stream.ReadAll(body, limit)
	if err != nil {
		return Fleet{}, fmt.Errorf("the controller's answer: %w", err)
	}
	return Parse(raw)
}

// open tries the forwarder first. A missing Service is refused at once, but a blocked Pod only after a timeout.
func (c *Client) open(ctx context.Context, token string, s scope) (io.ReadCloser, error) {
	through := func(name string) (io.ReadCloser, error) {
		return c.core.RESTClient().Get().Namespace(c.namespace).Resource("services").Name(name).SubResource("proxy").
			Suffix(Path).SetHeader(TokenHeader, token).
			Param("own", strconv.FormatBool(s.own)).Param("glance", strconv.FormatBool(s.glance)).MaxRetries(0).Stream(ctx)
	}
	if !c.noForwarder.Load() {
		body, err := through(forwarder)
		// A user's own role may not name it.
		if isMissing := apierrors.IsNotFound(err) || apierrors.IsForbidden(err); !isMissing {
			return body, err
		}
	}
	body, err := through(service)
	c.noForwarder.Store(err == nil)
	return body, err
}

func (c *Client) currentToken(ctx context.Context) (string, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Now().Before(c.renewAt) {
		return c.token, nil
	}
	answer, err := c.core.ServiceAccounts(c.namespace).CreateToken(ctx, Account, &authenticationv1.TokenRequest{
		Spec: authenticationv1.TokenRequestSpec{Audiences: []string{Audience}, ExpirationSeconds: new(int64(tokenLife.Seconds()))},
	}, metav1.CreateOptions{})
	if err != nil {
		return "", err
	}
	c.token, c.renewAt = answer.Status.Token, time.Now().Add(tokenLife/2).Round(0)
	return c.token, nil
}

func (c *Client) forgetToken() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.renewAt = time.Time{}
}

// DeniedError means that the user lacks the rights of the ClusterRole shoal-viewer.
type DeniedError struct{}

// Error implements error.
func (DeniedError) Error() string {
	return "you may not see the nodes: ask for the ClusterRole shoal-viewer. If Shoal is in another namespace, give --shoal-namespace"
}

// explain returns what an error of the API server or of its proxy means.
func (c *Client) explain(err error) error {
	status, answered := errors.AsType[*apierrors.StatusError](err)
	switch {
	case apierrors.IsForbidden(err):
		return DeniedError{}
	case apierrors.IsNotFound(err):
		return fmt.Errorf("the namespace %s has no Shoal, or an earlier release, which does not list nodes: "+
			"upgrade it, or give --shoal-namespace", c.namespace)
	case answered && status.Status().Code >= http.StatusInternalServerError:
		return fmt.Errorf("the controller does not answer, so the states of models may be outdated: check that its Pod in %s runs, "+
			"and that the API server reaches its port 7074, if need be with the chart's forwarder.enabled=true (%s)", c.namespace, strings.TrimSpace(err.Error()))
	}
	return fmt.Errorf("cannot ask the controller through the API server: %w", err)
}
