package bucketstore

import (
	"context"
	"errors"
	"path"
	"strings"

	"github.com/aws/aws-sdk-go/service/s3"
	"github.com/distribution/distribution/v3"
	"github.com/distribution/distribution/v3/registry/storage/driver"
)

// Room returns how many more bytes may be stored. Like Size, it sends no request and never fails.
func (b *Bucket) Room() (int64, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.cfg.Limit - b.used, nil
}

// Size returns the size of a blob or of an unfinished upload, or 0.
func (b *Bucket) Size(name string) int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.sizes[name]
}

// Counted returns the folders of the blobs and uploads below dir that take room.
func (b *Bucket) Counted(dir string) (folders []string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	prefix := dir + "/"
	for name := range b.sizes {
		if strings.HasPrefix(name, prefix) {
			folders = append(folders, path.Dir(name))
		}
	}
	return folders
}

// gone is the size of something that is deleted.
const gone = -1

func (b *Bucket) setSize(name string, size int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.used -= b.sizes[name]
	delete(b.sizes, name)
	if size != gone && path.Base(name) == dataFile {
		b.used += size
		b.sizes[name] = size
	}
}

// measure counts what earlier registries have stored, and drops the copies that they have begun.
func (b *Bucket) measure(ctx context.Context) error {
	complete := false
	err := b.Walk(ctx, "/", func(found driver.FileInfo) error {
		folder, name := path.Split(found.Path())
		switch {
		case found.IsDir():
		case found.Path() == ownerFile: // it comes after all images
			complete = true
		case name == startFile:
			w, err := b.Writer(ctx, folder+dataFile, true) // no listing of objects shows its parts
			if err == nil {
				return w.Close()
			}
			if !errors.Is(err, distribution.ErrBlobUploadUnknown) {
				return err
			}
		case strings.HasSuffix(found.Path(), "/current/link"):
			b.hadTags = true
		default:
			b.setSize(found.Path(), found.Size())
		}
		return nil
	})
	if err == nil && !complete {
		return errors.New("the list lacks objects, so they cannot be counted: if this lasts, use another store")
	}
	return errors.Join(err, b.abortUploads(ctx, blobsDir))
}

// abortUploads deletes the parts of the multipart uploads whose paths begin with prefix.
func (b *Bucket) abortUploads(ctx context.Context, prefix string) error {
	var failed error
	abort := func(page *s3.ListMultipartUploadsOutput, _ bool) bool {
		for _, u := range page.Uploads {
			input := &s3.AbortMultipartUploadInput{Bucket: &b.name, Key: u.Key, UploadId: u.UploadId}
			_, err := b.client.AbortMultipartUploadWithContext(ctx, input)
			failed = errors.Join(failed, err)
		}
		return failed == nil
	}
	input := &s3.ListMultipartUploadsInput{Bucket: &b.name, Prefix: new(b.S3BucketKey(prefix))}
	err := b.client.ListMultipartUploadsPagesWithContext(ctx, input, abort)
	return errors.Join(err, failed)
}

// PutContent implements driver.StorageDriver.
func (b *Bucket) PutContent(ctx context.Context, name string, content []byte) error {
	if err := b.record(ctx, name); err != nil {
		return err
	}
	err := b.Driver.PutContent(ctx, name, content)
	if err == nil {
		b.setSize(name, int64(len(content)))
	}
	return err
}

// Writer implements driver.StorageDriver.
func (b *Bucket) Writer(ctx context.Context, name string, resume bool) (driver.FileWriter, error) {
	if err := b.record(ctx, name); err != nil {
		return nil, err
	}
	w, err := b.Driver.Writer(ctx, name, resume)
	if err == nil {
		b.setSize(name, w.Size())
		return countedWriter{w, b, name}, nil
	}
	if !resume {
		return nil, err
	}
	// A commit was interrupted, or the store lists no parts. distribution would answer 500 for ever.
	// For this error it answers 404, and the client begins again.
	if _, statErr := b.Stat(ctx, name); statErr == nil || isMissing(err) {
		return nil, distribution.ErrBlobUploadUnknown
	}
	return nil, err
}

// countedWriter counts the parts that the bucket has received.
type countedWriter struct {
	driver.FileWriter
	bucket *Bucket
	name   string
}

// Write implements io.Writer.
func (w countedWriter) Write(p []byte) (int, error) {
	n, err := w.FileWriter.Write(p)
	w.bucket.setSize(w.name, w.Size())
	return n, err
}

// Close implements io.Closer.
func (w countedWriter) Close() error {
	err := w.FileWriter.Close()
	if err == nil { // distribution closes it again when the upload is gone
		w.bucket.setSize(w.name, w.Size())
	}
	return err
}

// Move implements driver.StorageDriver.
func (b *Bucket) Move(ctx context.Context, from, to string) error {
	if err := b.record(ctx, to); err != nil {
		return err
	}
	if err := b.Driver.Move(ctx, from, to); err != nil {
		return errors.Join(err, b.abortUploads(ctx, to))
	}
	size := b.Size(from)
	b.setSize(from, gone)
	b.setSize(to, size)
	return nil
}
