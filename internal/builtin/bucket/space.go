package bucket

import (
	"context"
	"errors"
	"path"
	"strings"

	"github.com/aws/aws-sdk-go/service/s3"
	"github.com/distribution/distribution/v3/registry/storage/driver"
)

// Names in distribution's layout. An upload exists as long as its startFile.
const (
	imagesDir, blobsDir = "/docker", "/docker/registry/v2/blobs/"
	inUploads           = "/_uploads/"
	dataFile, startFile = "data", "startedat"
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
			if !errors.Is(err, errLostUpload) {
				return err
			}
		default:
			b.setSize(found.Path(), found.Size())
		}
		return nil
	})
	if err == nil && !complete {
		return errors.New("the list lacks objects, so images would look like garbage: use another store")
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
	err := b.Driver.PutContent(ctx, name, content)
	if err == nil {
		b.setSize(name, int64(len(content)))
	}
	return err
}

var errLostUpload = errors.New("the bucket cannot continue the upload")

// Writer implements driver.StorageDriver.
func (b *Bucket) Writer(ctx context.Context, name string, resume bool) (driver.FileWriter, error) {
	w, err := b.Driver.Writer(ctx, name, resume)
	if err == nil {
		b.setSize(name, w.Size())
		return countedWriter{w, b, name}, nil
	}
	// A commit was interrupted, or a rule of the bucket has deleted the parts. distribution would
	// answer 500 for ever. Without startFile it answers 404, and the client begins again.
	if _, statErr := b.Stat(ctx, name); resume && (statErr == nil || isMissing(err)) {
		return nil, errors.Join(errLostUpload, b.Delete(ctx, path.Join(path.Dir(name), startFile)))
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
	if err := b.Driver.Move(ctx, from, to); err != nil {
		return errors.Join(err, b.abortUploads(ctx, to))
	}
	size := b.Size(from)
	b.setSize(from, gone)
	b.setSize(to, size)
	return nil
}

// Delete implements driver.StorageDriver.
func (b *Bucket) Delete(ctx context.Context, folder string) error {
	names := b.countedIn(folder + "/")
	for _, name := range names {
		if strings.Contains(name, inUploads) {
			if err := b.abortUploads(ctx, name); err != nil {
				return err
			}
		}
	}
	err := b.Driver.Delete(ctx, folder)
	if err == nil || isMissing(err) {
		for _, name := range names {
			b.setSize(name, gone)
		}
	}
	return err
}

func (b *Bucket) countedIn(prefix string) (names []string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for name := range b.sizes {
		if strings.HasPrefix(name, prefix) {
			names = append(names, name)
		}
	}
	return names
}
