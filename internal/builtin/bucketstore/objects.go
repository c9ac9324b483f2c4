package bucketstore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/aws/aws-sdk-go/aws"
	"github.com/aws/aws-sdk-go/aws/awserr"
	"github.com/aws/aws-sdk-go/service/s3"
	"github.com/distribution/distribution/v3/registry/storage/driver"
)

// Stat implements driver.StorageDriver, only for files. After any error, distribution's driver
// would ask a list, and take its silence for "not found".
func (b *Bucket) Stat(ctx context.Context, name string) (driver.FileInfo, error) {
	input := &s3.HeadObjectInput{Bucket: &b.name, Key: new(b.S3BucketKey(name))}
	head, err := b.client.HeadObjectWithContext(ctx, input)
	if hasCode(err, "NotFound") { // any 404 without a body
		isGone, readErr := b.lacks(ctx, name)
		if isGone {
			return nil, driver.PathNotFoundError{Path: name, DriverName: b.Name()}
		}
		if readErr != nil {
			return nil, readErr
		}
		head, err = b.client.HeadObjectWithContext(ctx, input) // it may have just been written
	}
	if err != nil {
		return nil, fmt.Errorf("look for %s: %w", name, err)
	}
	return driver.FileInfoInternal{FileInfoFields: driver.FileInfoFields{
		Path: name, Size: aws.Int64Value(head.ContentLength), ModTime: aws.TimeValue(head.LastModified),
	}}, nil
}

func hasCode(err error, code string) bool {
	failed, ok := errors.AsType[awserr.Error](err)
	return ok && failed.Code() == code
}

// lacks reports whether the store says that a file does not exist. After an error it is false.
// It reads a byte, because the answer to HEAD cannot be told from that of a proxy without a route.
func (b *Bucket) lacks(ctx context.Context, name string) (bool, error) {
	input := &s3.GetObjectInput{Bucket: &b.name, Key: new(b.S3BucketKey(name)), Range: new("bytes=0-0")}
	object, err := b.client.GetObjectWithContext(ctx, input)
	switch {
	case hasCode(err, s3.ErrCodeNoSuchKey):
		return true, nil
	case hasCode(err, "InvalidRange"): // it is empty
		return false, nil
	case err != nil:
		return false, fmt.Errorf("look for %s: %w", name, err)
	}
	_, _ = io.CopyN(io.Discard, object.Body, 1) // only keeps the connection
	return false, object.Body.Close()
}

// maxDeletions is how many keys S3 takes in one DeleteObjects.
const maxDeletions = 1000

// DeleteFiles deletes those of the files that exist, in any order.
func (b *Bucket) DeleteFiles(ctx context.Context, names ...string) error {
	for batch := range slices.Chunk(names, maxDeletions) {
		var objects []*s3.ObjectIdentifier
		for _, name := range batch {
			objects = append(objects, &s3.ObjectIdentifier{Key: new(b.S3BucketKey(name))})
		}
		input := &s3.DeleteObjectsInput{Bucket: &b.name, Delete: &s3.Delete{Objects: objects}}
		result, err := b.client.DeleteObjectsWithContext(ctx, input)
		if err != nil {
			return fmt.Errorf("delete %s: %w", batch[0], err)
		}
		for _, failed := range result.Errors {
			if code := aws.StringValue(failed.Code); code != s3.ErrCodeNoSuchKey {
				return fmt.Errorf("delete %s: the store answers %s", aws.StringValue(failed.Key), code)
			}
		}
		for _, name := range batch {
			b.setSize(name, gone)
		}
	}
	return nil
}

// Delete implements driver.StorageDriver. distribution's driver deletes only what a list shows,
// so the file of an item is deleted by its name.
func (b *Bucket) Delete(ctx context.Context, name string) error {
	it := parseItem(name)
	switch it.kind {
	case otherKind:
		return b.Driver.Delete(ctx, name)
	case blobKind:
		return b.DeleteFiles(ctx, it.file, inBlob(it.digest, recordFile))
	case tagKind: // a client gets 404 for a tag that does not exist
		missing, err := b.lacks(ctx, it.file)
		if err != nil {
			return err
		}
		if missing {
			return b.Driver.Delete(ctx, name)
		}
	case uploadKind:
		if err := b.abortUploads(ctx, it.folder+"/"+dataFile); err != nil {
			return err
		}
	}
	if err := b.DeleteFiles(ctx, it.file); err != nil {
		return err
	}
	if err := b.Driver.Delete(ctx, name); unlessMissing(err) != nil {
		return err
	}
	b.setSize(it.folder+"/"+dataFile, gone)
	return nil
}

func isMissing(err error) bool { return errors.As(err, new(driver.PathNotFoundError)) }

func unlessMissing(err error) error {
	if isMissing(err) {
		return nil
	}
	return err
}
