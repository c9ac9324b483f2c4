package gcs

import (
	"context"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"net/http"
	"net/url"
	"strings"

	"github.com/shoal-project/shoal/internal/source"
	"github.com/shoal-project/shoal/internal/source/bucket"
)

// requests sends requests to one bucket. It implements bucket.Requests. An object's generation serves
// as its ETag, because Google's ETag also changes with the metadata.
type requests struct {
	bucket.Client
	objects string // the URL of the listing
}

// object has the fields of objectFields.
type object struct {
	Name, Generation, ContentEncoding string
	Size                              int64  `json:"size,string"`
	CRC32C                            string // base64, big-endian
	CustomerEncryption                *struct{}
	Metadata                          map[string]string // not in listings, where it could take 8 MiB a page
}

const objectFields = "name,generation,contentEncoding,size,crc32c,customerEncryption"

var errOtherServer = errors.New("the answer is not one of Google Cloud Storage: check the endpoint, and any proxy on the way")

// List implements bucket.Requests.
func (r requests) List(ctx context.Context, prefix, token string) ([]bucket.Object, string, error) {
	query := url.Values{
		"prefix": {prefix}, "maxResults": {"1000"}, "fields": {"kind,nextPageToken,items(" + objectFields + ")"},
	}
	if token != "" {
		query.Set("pageToken", token)
	}
	var page struct {
		Kind, NextPageToken string
		Items               []object
	}
	if err := r.readJSON(ctx, r.objects+"?"+bucket.Query(query), &page); err != nil {
		if refused, ok := errors.AsType[*bucket.Refusal](err); ok && refused.Status == http.StatusNotFound {
			refused.Advice = "there is no such bucket: check its name"
		}
		return nil, "", err
	}
	if page.Kind != "storage#objects" {
		return nil, "", errOtherServer
	}
	var objects []bucket.Object
	for _, o := range page.Items {
		if o.Size < 0 || o.Generation == "" {
			return nil, "", errOtherServer
		}
		objects = append(objects, bucket.Object{Key: o.Name, Size: o.Size, ETag: o.Generation, Unfit: o.unfit()})
	}
	return objects, page.NextPageToken, nil
}

func (o object) unfit() string {
	switch {
	case strings.EqualFold(o.ContentEncoding, "gzip"): // cloud.google.com/storage/docs/transcoding
		return "it has Content-Encoding gzip, so the store sends no ranges of it (upload it without compression)"
	case o.CustomerEncryption != nil:
		return "it is encrypted with a customer-supplied key"
	}
	return ""
}

// Head implements bucket.Requests.
func (r requests) Head(ctx context.Context, o bucket.Object) (size int64, checksum string, err error) {
	var now object
	if err := r.readJSON(ctx, r.url(o)+"&fields=metadata,"+objectFields, &now); err != nil {
		return 0, "", err
	}
	if now.Generation != o.ETag {
		return 0, "", source.ErrChanged
	}
	if sum, err := base64.StdEncoding.DecodeString(now.CRC32C); err == nil && len(sum) == crc32.Size {
		checksum = "crc32c:" + hex.EncodeToString(sum)
	}
	return now.Size, checksum, bucket.CheckObject(o.Key, now.ContentEncoding, now.Metadata)
}

// Get implements bucket.Requests.
func (r requests) Get(ctx context.Context, o bucket.Object, offset, length int64) (*http.Response, error) {
	header := map[string]string{"Range": fmt.Sprintf("bytes=%d-%d", offset, offset+length-1)}
	answer, err := r.send(ctx, r.url(o)+"&alt=media", header)
	if refused, ok := errors.AsType[*bucket.Refusal](err); ok && refused.Status == http.StatusRequestedRangeNotSatisfiable {
		return nil, source.ErrChanged
	}
	if err != nil {
		return nil, err
	}
	// Not every server checks ifGenerationMatch: fake-gcs-server does not.
	if sent := answer.Header.Get("X-Goog-Generation"); sent != "" && sent != o.ETag {
		answer.Body.Close()
		return nil, source.ErrChanged
	}
	return answer, nil
}

func (r requests) url(o bucket.Object) string {
	return r.objects + "/" + bucket.Escape(o.Key) + "?ifGenerationMatch=" + bucket.Escape(o.ETag)
}

func (r requests) readJSON(ctx context.Context, address string, into any) error {
	answer, err := r.send(ctx, address, nil)
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	raw, err := io.ReadAll(answer.Body) // bucket.Transport limits it
	if err == nil && json.Unmarshal(raw, into) != nil {
		return errOtherServer
	}
	return err
}

func (r requests) send(ctx context.Context, address string, header map[string]string) (*http.Response, error) {
	answer, err := r.Send(ctx, http.MethodGet, address, header)
	if refused, ok := errors.AsType[*bucket.Refusal](err); ok && refused.Status == http.StatusForbidden && r.Sign != nil {
		// The message names the account, or another cause, such as billing or the scopes of a machine.
		refused.Advice = "these credentials may not read it: grant them storage.objects.list and " +
			"storage.objects.get (the role Storage Object Viewer); the store says: " + refused.Message
	}
	return answer, err
}
