package distribution

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	authorizationv1 "k8s.io/api/authorization/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/certs"
)

// This file logs in to the built-in registry.

const (
	// loginWait is how long logIn waits for the hub and the built-in registry.
	loginWait = 2 * time.Minute
	// cleanUpTime is how long it takes at most to end a login or a reservation, also after ^C.
	cleanUpTime = 10 * time.Second
)

// newLogin returns the state of a command that reaches the registry as an upload does, but sends no files.
func (c *Client) newLogin(is selection, progress io.Writer) *distribution {
	return &distribution{Client: c, DistributeOptions: DistributeOptions{Progress: progress}, is: is, password: rand.Text()}
}

// logIn gets the login of a key of r.password, for a packed model. Unless it fails, the caller calls logOut.
func (r *distribution) logIn(
	ctx context.Context, md *v1alpha1.ModelDistribution, key string,
) (client *builtin.Client, logOut func(), err error) {
	if builtin.IsUploadKey(md.Annotations[builtin.UploadAnnotation]) {
		return nil, nil, errors.New("its files are being uploaded: let shoal distribute finish, or remove the annotation " +
			builtin.UploadAnnotation)
	}
	if err := r.annotate(ctx, builtin.UploadAnnotation, key); err != nil {
		return nil, nil, fmt.Errorf("ask for a login to the built-in registry: %w", err)
	}
	logOut = func() {
		r.cleanUp(ctx, "remove the annotation "+builtin.UploadAnnotation, func(ctx context.Context) error {
			return readable(r.endUpload(ctx, key))
		})
	}
	waiting, cancel := context.WithTimeout(ctx, loginWait)
	defer cancel()
	if md, err = r.awaitRegistry(waiting, key); err == nil {
		client, err = r.connect(ctx, md.Status.Upload)
	}
	switch refusal, isRefused := errors.AsType[uploadRefusal](err); {
	case err == nil:
		return client, logOut, nil
	case errors.Is(err, context.DeadlineExceeded):
		err = fmt.Errorf("no login to the built-in registry after %s: run shoal doctor", loginWait)
	case isRefused: // there are no files
		err = errors.New(refusal.why)
	}
	logOut()
	return nil, nil, err
}

// cleanUp calls undo, also if ctx has ended. A failure is only a note.
func (r *distribution) cleanUp(ctx context.Context, what string, undo func(context.Context) error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanUpTime)
	defer cancel()
	if err := undo(ctx); err != nil {
		fmt.Fprintf(r.Progress, "note: cannot %s: %v\n", what, err)
	}
}

func (r *distribution) annotate(ctx context.Context, key, value string) error {
	added := metav1.ObjectMeta{Annotations: map[string]string{key: value}}
	patch, err := json.Marshal(metav1.PartialObjectMetadata{ObjectMeta: added})
	if err != nil {
		return err
	}
	options := metav1.PatchOptions{FieldManager: "shoal-login"}
	_, err = r.distributions.Namespace(r.is.namespace).Patch(ctx, r.is.name, types.MergePatchType, patch, options)
	return readable(err)
}

// connect returns the way to the registry. TLS ends there, so the API server does not see the password.
func (r *distribution) connect(ctx context.Context, to *v1alpha1.UploadStatus) (*builtin.Client, error) {
	if err := r.checkMayConnect(ctx, to.Namespace); err != nil {
		return nil, err
	}
	config := certs.AnonymousClient(func() ([]byte, error) { return []byte(to.Authorities), nil }, certs.Registry)
	dial, err := r.routeTo(ctx, to.Namespace, config)
	if err != nil {
		return nil, err
	}
	return &builtin.Client{
		Dial: dial, TLS: config,
		Login: func(context.Context, string) (auth.Credential, error) {
			return auth.Credential{Username: builtin.UploadUser(r.is.namespace, r.is.name), Password: r.password}, nil
		},
	}, nil
}

// checkMayConnect returns an error if Kubernetes says that the user may not reach the registry's Pod.
func (r *distribution) checkMayConnect(ctx context.Context, namespace string) error {
	forward := authorizationv1.ResourceAttributes{
		Verb: "create", Namespace: namespace, Resource: "pods", Subresource: "portforward", Name: builtin.Pod,
	}
	if r.isDenied(ctx, forward) {
		return uploadRefusal{fmt.Sprintf("you may not forward a port to the Pod %s/%s: ask the cluster's "+
			"administrator for one of your groups in the Helm value registry.uploadGroups",
			namespace, builtin.Pod)}
	}
	return nil // if the review has failed, the connection shows the answer
}

// endUpload removes the annotations, unless another upload has replaced them.
func (r *distribution) endUpload(ctx context.Context, key string) error {
	pathOf := func(annotation string) string {
		return "/metadata/annotations/" + strings.ReplaceAll(annotation, "/", "~1")
	}
	patch := fmt.Appendf(nil, `[{"op":"test","path":%[1]q,"value":%[2]q},{"op":"remove","path":%[1]q}`, pathOf(builtin.UploadAnnotation), key)
	if r.roomRequests > 0 {
		patch = fmt.Appendf(patch, `,{"op":"remove","path":%q}`, pathOf(builtin.RoomAnnotation))
	}
	patch = append(patch, ']')
	_, err := r.distributions.Namespace(r.is.namespace).Patch(ctx, r.is.name, types.JSONPatchType, patch, metav1.PatchOptions{FieldManager: distributeManager})
	return err
}
