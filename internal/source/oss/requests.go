package oss

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"

	sdk "github.com/aliyun/aliyun-oss-go-sdk/oss"

	"github.com/shoal-project/shoal/internal/source"
	"github.com/shoal-project/shoal/internal/source/bucket"
)

// requests sends requests to one bucket. It implements bucket.Requests.
type requests struct {
	bucket  *sdk.Bucket
	carrier *http.Client
}

// Close implements bucket.Requests.
func (r *requests) Close() { r.carrier.CloseIdleConnections() }

// List implements bucket.Requests.
func (r *requests) List(ctx context.Context, prefix, token string) ([]bucket.Object, string, error) {
	page, err := r.bucket.ListObjectsV2(sdk.Prefix(prefix), sdk.MaxKeys(1000), sdk.ContinuationToken(token), sdk.WithContext(ctx))
	if err != nil {
		return nil, "", addAdvice(err)
	}
	if page.IsTruncated && page.NextContinuationToken == "" {
		return nil, "", bucket.ErrNoEnd
	}
	objects := make([]bucket.Object, len(page.Objects))
	for i, o := range page.Objects {
		objects[i] = bucket.Object{Key: o.Key, Size: o.Size, ETag: o.ETag}
		if o.Type == "Symlink" {
			objects[i].Unfit = bucket.ErrLink.Error()
		}
	}
	return objects, page.NextContinuationToken, nil
}

// Head implements bucket.Requests.
func (r *requests) Head(ctx context.Context, o bucket.Object) (size int64, checksum string, err error) {
	header, err := r.bucket.GetObjectDetailedMeta(o.Key, sdk.IfMatch(o.ETag), sdk.WithContext(ctx))
	if err != nil {
		return 0, "", addAdvice(err)
	}
	if size, err = strconv.ParseInt(header.Get("Content-Length"), 10, 64); err != nil {
		return 0, "", source.ErrChanged
	}
	checksum, err = checksumOf(header)
	return size, checksum, cmp.Or(err, bucket.CheckHeader(o.Key, header))
}

// Get implements bucket.Requests.
func (r *requests) Get(ctx context.Context, o bucket.Object, offset, length int64) (*http.Response, error) {
	result, err := r.bucket.DoGetObject(&sdk.GetObjectRequest{ObjectKey: o.Key}, []sdk.Option{
		sdk.Range(offset, offset+length-1),
		sdk.RangeBehavior("standard"), // otherwise OSS answers an invalid range with the whole object
		sdk.IfMatch(o.ETag),
		sdk.WithContext(ctx),
	})
	if err != nil {
		return nil, addAdvice(err)
	}
	answer := &http.Response{StatusCode: result.Response.StatusCode, Header: result.Response.Headers, Body: result.Response.Body}
	answer.ContentLength, _ = strconv.ParseInt(cmp.Or(answer.Header.Get("Content-Length"), "-1"), 10, 64)
	checksum, err := checksumOf(answer.Header)
	if err == nil && checksum != "" && o.Checksum != "" && checksum != o.Checksum {
		err = source.ErrChanged // although it has the same ETag
	}
	if err != nil {
		answer.Body.Close()
		return nil, err
	}
	return answer, nil
}

func checksumOf(header http.Header) (string, error) {
	crc := header.Get(sdk.HTTPHeaderOssCRC64)
	if crc == "" {
		return "", nil
	}
	n, err := strconv.ParseUint(crc, 10, 64)
	if err != nil {
		return "", fmt.Errorf("its CRC64 is %.40q, which is no number: is this endpoint OSS?", crc)
	}
	return "crc64-ecma:" + strconv.FormatUint(n, 10), nil
}

// addAdvice adds advice to refusals that only OSS sends.
func addAdvice(err error) error {
	r, ok := errors.AsType[*bucket.Refusal](err)
	switch {
	case !ok:
	case r.Code == "SecondLevelDomainForbidden":
		r.Advice = "this endpoint wants the bucket in the host's name: check that the endpoint is one of OSS's"
	case r.Code == "PublicEndpointForbidden": // help.aliyun.com/zh/oss/publicendpointforbidden-error-when-upload-object
		r.Advice = "this account may not use the public endpoint: use the internal one from the region's VPC, " +
			"or give a custom domain of the bucket as the endpoint and set cname (--oss-cname)"
	case r.Code == "AccessDenied" && r.Endpoint != "":
		r.Advice = fmt.Sprintf("the bucket is of another region: use the endpoint %s", r.Endpoint)
	case r.Code == "InvalidArgument" && strings.Contains(r.Message, "signing region"):
		r.Advice = "the region that was signed is not the bucket's: set region and endpoint to those of the bucket"
	}
	return err
}
