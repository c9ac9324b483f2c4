package s3

import (
	"context"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"encoding/xml"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"

	"github.com/shoal-project/shoal/internal/source/bucket"
)

// requests sends requests to one bucket. It implements bucket.Requests.
type requests struct {
	client      bucket.Client
	signer      *v4.Signer
	credentials func(context.Context, *url.URL) (bucket.Credentials, error) // nil: requests are not signed
	bucket      string
	endpoint    *url.URL // nil: Amazon's endpoint for the region
	pathStyle   bool
	*location
}

// location is shared by the signed and the unsigned requests to a bucket.
type location struct {
	mu    sync.Mutex
	at    place
	moved int // how often `at` was corrected
}

// maxMoves limits the corrections, in case a store contradicts itself.
const maxMoves = 4

// place says where the bucket is. The store may correct it.
type place struct {
	region string
	// hosted says that the bucket's name is in the host name and not in the path.
	hosted bool
}

var isRegion = regexp.MustCompile(`^[A-Za-z0-9]([A-Za-z0-9-]{0,61}[A-Za-z0-9])?$`)

// Close implements bucket.Requests.
func (r *requests) Close() { r.client.Close() }

// List implements bucket.Requests.
func (r *requests) List(ctx context.Context, prefix, token string) ([]bucket.Object, string, error) {
	query := url.Values{"list-type": {"2"}, "encoding-type": {"url"}, "prefix": {prefix}}
	if token != "" {
		query.Set("continuation-token", token)
	}
	answer, err := r.sendRequest(ctx, http.MethodGet, "", query, nil)
	if err != nil {
		return nil, "", err
	}
	defer answer.Body.Close()
	var page struct {
		XMLName                             xml.Name `xml:"ListBucketResult"`
		EncodingType, NextContinuationToken string
		IsTruncated                         bool
		Contents                            []struct {
			Key, ETag string
			Size      int64
		}
	}
	if err := xml.NewDecoder(answer.Body).Decode(&page); err != nil {
		if _, other := errors.AsType[xml.UnmarshalError](err); other && r.endpoint != nil && !r.pathStyle {
			err = fmt.Errorf("%w: if the store's host only happens to begin with the bucket's name, set pathStyle (--s3-path-style)", err)
		}
		return nil, "", err
	}
	if page.IsTruncated && page.NextContinuationToken == "" {
		return nil, "", bucket.ErrNoEnd
	}
	var objects []bucket.Object
	for _, o := range page.Contents {
		if page.EncodingType == "url" {
			o.Key, err = url.QueryUnescape(o.Key)
			if err != nil {
				return nil, "", fmt.Errorf("the listing has a key that is not well encoded: %w", err)
			}
		}
		objects = append(objects, bucket.Object{Key: o.Key, Size: o.Size, ETag: o.ETag})
	}
	return objects, page.NextContinuationToken, nil
}

// Head implements bucket.Requests.
func (r *requests) Head(ctx context.Context, o bucket.Object) (size int64, checksum string, err error) {
	answer, err := r.sendRequest(ctx, http.MethodHead, o.Key, nil, map[string]string{"If-Match": o.ETag, "X-Amz-Checksum-Mode": "ENABLED"})
	if err != nil {
		return 0, "", err
	}
	defer answer.Body.Close()
	return answer.ContentLength, checksumOf(o, answer.Header), bucket.CheckHeader(o.Key, answer.Header)
}

// Get implements bucket.Requests.
func (r *requests) Get(ctx context.Context, o bucket.Object, offset, length int64) (*http.Response, error) {
	return r.sendRequest(ctx, http.MethodGet, o.Key, nil, map[string]string{
		"If-Match": o.ETag, "Range": fmt.Sprintf("bytes=%d-%d", offset, offset+length-1),
	})
}

// checksumOf returns the best checksum of an object. It returns "" if there is none, or only a
// checksum of the parts' checksums.
func checksumOf(o bucket.Object, header http.Header) string {
	// If an object was uploaded in parts, its ETag ends with the number of parts. Some stores do not say whether the
	// checksum is that of the content or that of the parts' checksums.
	inParts := strings.Contains(o.ETag, "-")
	if kind := header.Get("X-Amz-Checksum-Type"); kind == "COMPOSITE" || kind == "" && inParts {
		return ""
	}
	for _, algorithm := range []string{"sha256", "crc64nvme", "crc32c", "crc32"} {
		raw, err := base64.StdEncoding.DecodeString(header.Get("X-Amz-Checksum-" + algorithm))
		switch {
		case err != nil || len(raw) == 0:
		case algorithm == "crc64nvme" && len(raw) == 8:
			return "crc64-nvme:" + strconv.FormatUint(binary.BigEndian.Uint64(raw), 10)
		default:
			return algorithm + ":" + hex.EncodeToString(raw)
		}
	}
	return ""
}

// sendRequest sends a request. If the store answers that the bucket is somewhere else, it sends the
// request there. If the status is not a success, the error is a *bucket.Refusal.
func (r *requests) sendRequest(ctx context.Context, method, key string, query url.Values, header map[string]string) (*http.Response, error) {
	for {
		r.mu.Lock()
		at := r.at
		r.mu.Unlock()
		answer, err := r.sendTo(ctx, at, method, key, query, header)
		refused, ok := errors.AsType[*bucket.Refusal](err)
		again := ok && r.correctPlace(at, refused)
		if !again {
			return answer, err
		}
	}
}

// correctPlace updates the bucket's location from a refusal. It reports whether the request should be sent again. asked
// is where the refused request was sent.
func (r *requests) correctPlace(asked place, refused *bucket.Refusal) bool {
	now := asked
	switch refused.Code {
	case "PermanentRedirect", "AuthorizationHeaderMalformed":
		if isRegion.MatchString(refused.Region) { // it becomes part of the host name
			now.region = refused.Region
		}
		refused.Advice = "the bucket is not in the region " + asked.region + ": name its region"
	case "SecondLevelDomainForbidden", "PathStyleDomainForbidden": // the codes of OSS and of Tencent's COS
		now.hosted = !r.isIP() && !r.pathStyle
		refused.Advice = "the store wants the bucket in the host's name: give the endpoint by its name, not by its IP address, and without path style"
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.at != asked { // another request has corrected it
		return true
	}
	if now == asked || r.moved == maxMoves {
		return false
	}
	r.moved++
	r.at = now
	return true
}

// url returns the URL of a key, or of the bucket if key is "".
func (r *requests) url(at place, key string) *url.URL {
	u := &url.URL{Scheme: "https", Host: "s3." + at.region + ".amazonaws.com"}
	if strings.HasPrefix(at.region, "cn-") {
		u.Host += ".cn"
	}
	if r.endpoint != nil {
		*u = *r.endpoint
	}
	if at.hosted {
		u.Host = r.bucket + "." + u.Host
	} else {
		u.Path += "/" + r.bucket
	}
	u.Path += "/" + key
	// All characters that could have a meaning for a server are escaped, because the path is signed
	// in this form.
	u.RawPath = strings.ReplaceAll(bucket.Escape(u.Path), "%2F", "/")
	return u
}

// noBody is the sha256 of an empty body.
const noBody = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"

func (r *requests) sendTo(ctx context.Context, at place, method, key string, query url.Values, header map[string]string) (*http.Response, error) {
	u := r.url(at, key)
	u.RawQuery = bucket.Query(query)
	client := r.client
	if r.credentials != nil {
		client.Sign = func(req *http.Request) error { return r.sign(ctx, req, at.region) }
	}
	return client.Send(ctx, method, u.String(), header)
}

func (r *requests) sign(ctx context.Context, req *http.Request, region string) error {
	c, err := r.credentials(ctx, req.URL)
	if err == nil {
		err = c.Check(time.Now())
	}
	if err != nil {
		return err
	}
	req.Header.Set("X-Amz-Content-Sha256", noBody)
	key := aws.Credentials{AccessKeyID: c.AccessKeyID, SecretAccessKey: c.AccessKeySecret, SessionToken: c.SecurityToken}
	return r.signer.SignHTTP(ctx, key, req, noBody, "s3", region, time.Now())
}
