package bucketstore

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/aws/aws-sdk-go/aws"
	"github.com/aws/aws-sdk-go/aws/awserr"
	"github.com/aws/aws-sdk-go/service/s3"
)

const (
	// triedFile names the store that has passed the trial. A copy of the folder elsewhere is tried again.
	triedFile = "/tried"
	// The trial's objects have fixed names, so that the next trial finds what a crash has left.
	trialUpload, trialCopy = "/trial-upload", "/trial-copy"
	// minPart is the least size of a part in S3, except for the last one.
	minPart = 5 << 20
)

// TryStore sends each kind of request that an upload needs, unless this store has passed before.
// Otherwise a store that lacks one would fail each push, after the model has been sent. The error
// tells what the store lacks from a missing right and from an outage.
func (b *Bucket) TryStore(ctx context.Context) error {
	store := strings.TrimSpace(b.cfg.URL + " " + b.cfg.Endpoint)
	passed, err := b.GetContent(ctx, triedFile)
	if unlessMissing(err) != nil || string(passed) == store {
		return err
	}
	if err := b.removeTrial(ctx); err != nil {
		return explainTrial(err)
	}
	failures := []error{b.tryUpload(ctx)}
	if failures[0] == nil { // the others need its object
		failures = append(failures, b.tryCopy(ctx), b.tryPartCopy(ctx), b.tryDeletion(ctx))
	}
	if err := explainTrial(append(failures, b.removeTrial(ctx))...); err != nil {
		return err
	}
	return b.PutContent(ctx, triedFile, []byte(store))
}

// trialError is the failure of one request of the trial.
type trialError struct {
	feature string
	err     error
}

// Error implements error.
func (e *trialError) Error() string {
	if answer, ok := errors.AsType[awserr.RequestFailure](e.err); ok {
		return fmt.Sprintf("%s (%d %s)", e.feature, answer.StatusCode(), answer.Code())
	}
	return fmt.Sprintf("%s (%v)", e.feature, e.err)
}

// trying returns nil if err is nil.
func trying(feature string, err error) error {
	if err == nil {
		return nil
	}
	return &trialError{feature, err}
}

var errNotListed = errors.New("its list omits what was just written")

// passingCodes come with status 400, but are about one attempt.
var passingCodes = []string{
	"RequestTimeout", "IncompleteBody", "BadDigest", "XAmzContentSHA256Mismatch",
	"ExpiredToken", "SecurityTokenExpired", s3.ErrCodeNoSuchUpload,
}

// isLacking reports whether the store has said that it does not do this.
func (e *trialError) isLacking() bool {
	answer, ok := errors.AsType[awserr.RequestFailure](e.err)
	if !ok {
		return errors.Is(e.err, errNotListed)
	}
	refusals := []int{http.StatusBadRequest, http.StatusMethodNotAllowed, http.StatusNotImplemented}
	return slices.Contains(refusals, answer.StatusCode()) && !slices.Contains(passingCodes, answer.Code())
}

func (e *trialError) isDenied() bool {
	answer, ok := errors.AsType[awserr.RequestFailure](e.err)
	return ok && answer.StatusCode() == http.StatusForbidden
}

// explainTrial returns one error for the results of the trial, or nil if all are nil.
func explainTrial(results ...error) error {
	var lacking, denied, unknown []string
	for _, err := range results {
		switch failed, ok := errors.AsType[*trialError](err); {
		case !ok:
		case failed.isLacking():
			lacking = append(lacking, failed.Error())
		case failed.isDenied():
			denied = append(denied, failed.Error())
		default:
			unknown = append(unknown, failed.Error())
		}
	}
	switch {
	case len(lacking) > 0:
		return fmt.Errorf("the store lacks %s, which uploads need: use a volume or another store "+
			"(docs/registry-bucket.md#which-stores-work)", strings.Join(lacking, " and "))
	case len(denied) > 0:
		return fmt.Errorf("the store denies %s: give the registry's key or role the rights in "+
			"docs/registry-bucket.md#rights", strings.Join(denied, " and "))
	case len(unknown) > 0:
		return fmt.Errorf("a request has failed, and the next start tries it again: %s", unknown[0])
	}
	return nil
}

func (b *Bucket) key(name string) *string { return new(b.S3BucketKey(name)) }

// tryUpload writes trialUpload as the driver writes a blob. Each chunk of a client ends a part, and
// the driver finds the upload again through the lists.
func (b *Bucket) tryUpload(ctx context.Context) error {
	key := b.key(trialUpload)
	id, err := b.beginUpload(ctx, key)
	if err != nil {
		return err
	}
	if err := b.findUpload(ctx, key); err != nil {
		return trying("ListMultipartUploads", err)
	}
	sizes, zeros := []int{minPart, minPart + 1, 1}, make([]byte, minPart+1)
	var parts []*s3.CompletedPart
	for i, size := range sizes {
		number := new(int64(i + 1))
		part, err := b.client.UploadPartWithContext(ctx, &s3.UploadPartInput{
			Bucket: &b.name, Key: key, UploadId: id, PartNumber: number,
			Body: bytes.NewReader(zeros[:size]),
		})
		if err != nil {
			return trying("UploadPart", err)
		}
		parts = append(parts, &s3.CompletedPart{PartNumber: number, ETag: part.ETag})
	}
	list, err := b.client.ListPartsWithContext(ctx, &s3.ListPartsInput{Bucket: &b.name, Key: key, UploadId: id})
	if err == nil && len(list.Parts) < len(parts) {
		err = errNotListed
	}
	if err != nil {
		return trying("ListParts", err)
	}
	_, err = b.client.CompleteMultipartUploadWithContext(ctx, &s3.CompleteMultipartUploadInput{
		Bucket: &b.name, Key: key, UploadId: id, MultipartUpload: &s3.CompletedMultipartUpload{Parts: parts},
	})
	return trying("multipart uploads with parts of different sizes", err)
}

func (b *Bucket) beginUpload(ctx context.Context, key *string) (id *string, err error) {
	input := &s3.CreateMultipartUploadInput{Bucket: &b.name, Key: key}
	upload, err := b.client.CreateMultipartUploadWithContext(ctx, input)
	if err != nil {
		return nil, trying("CreateMultipartUpload", err)
	}
	return upload.UploadId, nil
}

func (b *Bucket) findUpload(ctx context.Context, key *string) error {
	input := &s3.ListMultipartUploadsInput{Bucket: &b.name, Prefix: key}
	list, err := b.client.ListMultipartUploadsWithContext(ctx, input)
	if err != nil {
		return err
	}
	hasKey := func(u *s3.MultipartUpload) bool { return aws.StringValue(u.Key) == *key }
	if !slices.ContainsFunc(list.Uploads, hasKey) {
		return errNotListed
	}
	return nil
}

func (b *Bucket) trialSource() *string { return new(b.name + "/" + b.S3BucketKey(trialUpload)) }

// tryCopy is how the driver moves a blob of up to copySize.
func (b *Bucket) tryCopy(ctx context.Context) error {
	input := &s3.CopyObjectInput{Bucket: &b.name, Key: b.key(trialCopy), CopySource: b.trialSource()}
	_, err := b.client.CopyObjectWithContext(ctx, input)
	return trying("CopyObject", err)
}

// tryPartCopy is how the driver moves a larger blob. removeTrial ends the upload.
func (b *Bucket) tryPartCopy(ctx context.Context) error {
	key := b.key(trialCopy)
	id, err := b.beginUpload(ctx, key)
	if err != nil {
		return err
	}
	_, err = b.client.UploadPartCopyWithContext(ctx, &s3.UploadPartCopyInput{
		Bucket: &b.name, Key: key, UploadId: id, PartNumber: new(int64(1)),
		CopySource: b.trialSource(), CopySourceRange: new(fmt.Sprintf("bytes=0-%d", minPart-1)),
	})
	return trying("UploadPartCopy", err)
}

func (b *Bucket) tryDeletion(ctx context.Context) error {
	return trying("DeleteObjects", b.DeleteFiles(ctx, trialUpload))
}

// removeTrial deletes the trial's objects one by one, because the store may lack DeleteObjects.
func (b *Bucket) removeTrial(ctx context.Context) error {
	for _, name := range []string{trialUpload, trialCopy} {
		if err := b.abortUploads(ctx, name); err != nil {
			return trying("ListMultipartUploads or AbortMultipartUpload", err)
		}
		_, err := b.client.DeleteObjectWithContext(ctx, &s3.DeleteObjectInput{Bucket: &b.name, Key: b.key(name)})
		if err != nil && !hasCode(err, s3.ErrCodeNoSuchKey) { // Google's answer for a missing object
			return trying("DeleteObject", err)
		}
	}
	return nil
}
