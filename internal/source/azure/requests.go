package azure

import (
	"context"
	"crypto/md5"
	"encoding/base64"
	"encoding/hex"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/shoal-project/shoal/internal/source/bucket"
)

// apiVersion is new enough to list names that XML cannot hold.
const apiVersion = "2021-12-02"

// requests sends requests to one container. It implements bucket.Requests.
type requests struct {
	bucket.Client
	container string // its URL
}

// blob is an entry of a listing.
type blob struct {
	Name struct {
		Text    string `xml:",chardata"`
		Encoded bool   `xml:",attr"`
	}
	ETag     string `xml:"Properties>Etag"`
	Size     int64  `xml:"Properties>Content-Length"`
	Type     string `xml:"Properties>ResourceType"`
	Metadata struct {
		Fields []struct {
			XMLName xml.Name
			Value   string `xml:",chardata"`
		} `xml:",any"`
	}
}

// is reports whether a field of the metadata is true. Tools differ in upper and lower case.
func (b blob) is(name string) bool {
	for _, f := range b.Metadata.Fields {
		if strings.EqualFold(f.XMLName.Local, name) {
			return strings.EqualFold(f.Value, "true")
		}
	}
	return false
}

var errOtherServer = errors.New("the answer is not one of Azure Blob Storage: check the endpoint, and any proxy on the way")

// List implements bucket.Requests.
func (r requests) List(ctx context.Context, prefix, token string) ([]bucket.Object, string, error) {
	// With up to 8 KiB of metadata for each blob, the default of 5000 could exceed the limit of bucket.Transport.
	query := url.Values{"restype": {"container"}, "comp": {"list"}, "include": {"metadata"}, "maxresults": {"1000"}}
	if prefix != "" {
		query.Set("prefix", prefix)
	}
	if token != "" {
		query.Set("marker", token)
	}
	answer, err := r.send(ctx, http.MethodGet, r.container+"?"+bucket.Query(query), map[string]string{})
	if err != nil {
		return nil, "", err
	}
	defer answer.Body.Close()
	raw, err := io.ReadAll(answer.Body)
	if err != nil {
		return nil, "", err
	}
	return parseListing(raw)
}

func parseListing(raw []byte) (objects []bucket.Object, next string, err error) {
	var page struct {
		XMLName    xml.Name `xml:"EnumerationResults"`
		Blobs      []blob   `xml:"Blobs>Blob"`
		NextMarker string
	}
	if xml.Unmarshal(raw, &page) != nil {
		return nil, "", errOtherServer
	}
	for _, b := range page.Blobs {
		o := bucket.Object{Key: b.Name.Text, Size: b.Size, ETag: `"` + strings.Trim(b.ETag, `"`) + `"`}
		if b.Name.Encoded {
			o.Key, err = url.QueryUnescape(o.Key)
		}
		switch {
		case err != nil || b.Size < 0:
			return nil, "", errOtherServer
		case b.Size == 0 && (b.Type == "directory" || b.is("hdi_isfolder")):
			o.Key = strings.TrimSuffix(o.Key, "/") + "/" // as other stores mark a folder
		case b.is("is_symlink"): // AzCopy and BlobFuse store the link's target as its content
			o.Unfit = bucket.ErrLink.Error()
		}
		objects = append(objects, o)
	}
	return objects, page.NextMarker, nil
}

// Head implements bucket.Requests.
func (r requests) Head(ctx context.Context, o bucket.Object) (size int64, checksum string, err error) {
	answer, err := r.send(ctx, http.MethodHead, r.url(o), map[string]string{"If-Match": o.ETag})
	if err != nil {
		return 0, "", err
	}
	defer answer.Body.Close()
	if sum, err := base64.StdEncoding.DecodeString(answer.Header.Get("Content-Md5")); err == nil && len(sum) == md5.Size {
		checksum = "md5:" + hex.EncodeToString(sum)
	}
	return answer.ContentLength, checksum, bucket.CheckHeader(o.Key, answer.Header)
}

// Get implements bucket.Requests.
func (r requests) Get(ctx context.Context, o bucket.Object, offset, length int64) (*http.Response, error) {
	return r.send(ctx, http.MethodGet, r.url(o), map[string]string{
		"If-Match": o.ETag, "Range": fmt.Sprintf("bytes=%d-%d", offset, offset+length-1),
	})
}

func (r requests) url(o bucket.Object) string {
	return r.container + "/" + strings.ReplaceAll(bucket.Escape(o.Key), "%2F", "/")
}

// advices tell the user what to do, by the code of the refusal.
var advices = map[string]string{
	"ContainerNotFound":    "there is no such container: check its name, and the account",
	"BlobArchived":         "the blob is archived: rehydrate it to another access tier",
	"AuthenticationFailed": "the store does not accept the key, SAS or token: check that it is current and for this account, and this machine's clock",
	"AuthorizationFailure": "the store refuses this caller: check the credentials, and the firewall of the storage account",

	"KeyBasedAuthenticationNotPermitted": "the account forbids its keys: use a workload identity, or a SAS by user delegation",
}

func (r requests) send(ctx context.Context, method, address string, header map[string]string) (*http.Response, error) {
	header["X-Ms-Version"], header["X-Ms-Date"] = apiVersion, time.Now().UTC().Format(http.TimeFormat)
	answer, err := r.Send(ctx, method, address, header)
	// Callers explain why an anonymous request is forbidden.
	if refused, ok := errors.AsType[*bucket.Refusal](err); ok && (r.Sign != nil || refused.Status != http.StatusForbidden) {
		refused.Advice = advices[refused.Code]
	}
	return answer, err
}
