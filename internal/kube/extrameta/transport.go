package extrameta

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"mime"
	"net/http"

	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer/protobuf"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes/scheme"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

// Wrap returns a transport that adds the metadata to each object that is created or applied through it. It is meant
// for rest.Config.Wrap. Other changes pass as they are, because they also concern objects of users.
func (c Config) Wrap(next http.RoundTripper) http.RoundTripper {
	if c.OfClaims().IsEmpty() {
		return next
	}
	return &transport{cfg: c, next: next}
}

type withoutKey struct{}

// DryRun asks whether another program could create an object, which therefore gets no metadata.
func DryRun(ctx context.Context, c client.Writer, object client.Object) error {
	return c.Create(context.WithValue(ctx, withoutKey{}, true), object, client.DryRunAll)
}

type transport struct {
	cfg  Config
	next http.RoundTripper
}

// WrappedRoundTripper lets client-go close idle connections.
func (t *transport) WrappedRoundTripper() http.RoundTripper { return t.next }

// RoundTrip implements http.RoundTripper.
func (t *transport) RoundTrip(r *http.Request) (*http.Response, error) {
	codec := codecOfNewObject(r)
	if codec == nil || r.Context().Value(withoutKey{}) != nil {
		return t.next.RoundTrip(r)
	}
	body, err := t.completed(r.Body, codec)
	if err != nil {
		return nil, fmt.Errorf("add the operator's labels and annotations: %w", err)
	}
	r = r.Clone(r.Context())
	r.GetBody = func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(body)), nil }
	r.Body, r.ContentLength = io.NopCloser(bytes.NewReader(body)), int64(len(body))
	return t.next.RoundTrip(r)
}

// codecOfNewObject returns the codec of a request's body, or nil if the request cannot create an object.
func codecOfNewObject(r *http.Request) runtime.Codec {
	mediaType, _, _ := mime.ParseMediaType(r.Header.Get("Content-Type"))
	switch {
	case r.Body == nil:
		return nil
	case r.Method == http.MethodPost && mediaType == runtime.ContentTypeProtobuf:
		return protobuf.NewSerializer(scheme.Scheme, scheme.Scheme)
	case r.Method == http.MethodPost && mediaType == runtime.ContentTypeJSON:
		return unstructured.UnstructuredJSONScheme
	case r.Method == http.MethodPatch && mediaType == string(types.ApplyYAMLPatchType): // client-go sends JSON
		return unstructured.UnstructuredJSONScheme
	}
	return nil
}

// completed returns the object in body with the metadata.
func (t *transport) completed(body io.ReadCloser, codec runtime.Codec) ([]byte, error) {
	defer body.Close()
	raw, err := io.ReadAll(body)
	if err != nil {
		return nil, err
	}
	object, kind, err := codec.Decode(raw, nil, nil)
	if err != nil {
		return nil, err
	}
	o, err := meta.Accessor(object)
	if err != nil {
		return nil, err
	}
	if isStored := o.GetName()+o.GetGenerateName() != ""; !isStored { // the API server refuses a review with metadata
		return raw, nil
	}
	if kind.Kind == "PersistentVolumeClaim" {
		t.cfg.Claims.addTo(o)
	}
	t.cfg.All.addTo(o)
	object.GetObjectKind().SetGroupVersionKind(*kind)
	return runtime.Encode(codec, object)
}
