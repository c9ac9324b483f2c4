package bucket

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/http"

	"github.com/shoal-project/shoal/internal/source/remote"
	"github.com/shoal-project/shoal/internal/stream"
	"github.com/shoal-project/shoal/internal/traffic/pace"
)

// Transport returns a *Refusal as the error if the status of an answer is not a success. It limits
// the size of the other answers that are read into memory, and ends those that are too slow.
type Transport struct {
	Base http.RoundTripper
}

const (
	maxDocument = 64 << 10 // an error document
	maxListing  = 16 << 20 // a page of a listing: 1000 keys of at most 3 KiB
)

type watchKey struct{}

// withWatch returns the context for a request of a Store, from which Transport takes the watch.
// The SDK of OSS offers no other way to it.
func withWatch(ctx context.Context, watch *pace.Watch) context.Context {
	return context.WithValue(ctx, watchKey{}, watch)
}

// RoundTrip implements http.RoundTripper.
func (t Transport) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := t.Base.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode >= 300 {
		defer resp.Body.Close()
		raw, err := io.ReadAll(io.LimitReader(resp.Body, maxDocument))
		if errors.Is(err, context.Canceled) {
			return nil, err
		}
		return nil, newRefusal(resp.StatusCode, resp.Header, raw)
	}
	if watch, ok := r.Context().Value(watchKey{}).(*pace.Watch); ok {
		resp.Body = watch.Answer(resp, t)
	}
	if stream.IsWholeRange(resp) || r.Header.Get("Range") == "" {
		resp.Body = http.MaxBytesReader(nil, resp.Body, maxListing)
	}
	return resp, nil
}

// CloseIdleConnections is called by http.Client.CloseIdleConnections.
func (t Transport) CloseIdleConnections() { (&http.Client{Transport: t.Base}).CloseIdleConnections() }

// Refusal is an answer whose status is not a success.
type Refusal struct {
	Status                   int
	Code, Message, RequestID string
	// Endpoint and Region say where the bucket is, if the store reports it.
	Endpoint, Region string
	RetryAfter       string
	// Advice tells the user what to do. If it is empty, the advice is derived from Code and Status.
	Advice string
}

// Error implements error.
func (r *Refusal) Error() string { return fmt.Sprintf("status %d %s: %s", r.Status, r.Code, r.Message) }

// newRefusal reads the error document in an answer. If it cannot be read, the Refusal has only the
// status. The answer to a HEAD request has no body, so OSS puts the document into a header, and Azure the code.
func newRefusal(status int, header http.Header, raw []byte) *Refusal {
	if len(raw) == 0 {
		raw, _ = base64.StdEncoding.DecodeString(header.Get("X-Oss-Err")) // a damaged document is treated like a missing one
	}
	var document struct {
		XMLName                         xml.Name `xml:"Error"`
		Code, Message, Endpoint, Region string
	}
	if xml.Unmarshal(raw, &document) != nil {
		document.Code, document.Message = googleError(status, raw)
	}
	first := func(texts ...string) string {
		for _, text := range texts {
			if text = remote.Excerpt(text); text != "" {
				return text
			}
		}
		return ""
	}
	return &Refusal{
		Status: status, Code: first(document.Code, header.Get("X-Ms-Error-Code")), Message: remote.Excerpt(document.Message),
		RequestID: first(header.Get("X-Oss-Request-Id"), header.Get("X-Amz-Request-Id"), header.Get("X-Ms-Request-Id")),
		Endpoint:  remote.Excerpt(document.Endpoint), Region: first(header.Get("X-Amz-Bucket-Region"), document.Region),
		RetryAfter: header.Get("Retry-After"),
	}
}

// googleError reads an error document of Google's JSON API. For anything else, it describes the status.
func googleError(status int, raw []byte) (code, message string) {
	var document struct {
		Error struct {
			Message string
			Errors  []struct{ Reason string }
		}
	}
	if json.Unmarshal(raw, &document) != nil || document.Error.Message == "" {
		return "", http.StatusText(status)
	}
	if all := document.Error.Errors; len(all) > 0 {
		code = all[0].Reason
	}
	return code, document.Error.Message
}
