// Package bucket is the common part of the sources for object stores. The objects below a path of a
// bucket are the files of a model. Packages oss, s3, gcs and azure add the requests of their stores.
//
// It guarantees the following:
//
//   - A file consists of the version of its object that was listed. Each request carries the ETag of
//     that version (If-Match). If the object was replaced or deleted, the error is
//     source.ErrChanged.
//   - Each answer has the requested range. A request that breaks off is repeated from there.
//   - If the store has a checksum of the whole object, publish.Pack compares it with the content,
//     even if the upload was interrupted. This finds damage. TLS protects from attackers.
package bucket

import (
	"context"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"sync"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/choice"
	"github.com/shoal-project/shoal/internal/source"
	"github.com/shoal-project/shoal/internal/source/remote"
	"github.com/shoal-project/shoal/internal/traffic/pace"
)

// Config says which objects are the model. Only Bucket is required.
type Config struct {
	// Bucket is the name of the bucket.
	Bucket string
	// Path is the folder of the model in the bucket. For example, "qwen3-8b/v1" stands for all
	// objects whose keys begin with "qwen3-8b/v1/". Slashes at the beginning and the end are
	// ignored. If it is empty, the whole bucket is the model. If no object is below Path, it can
	// be the key of a single file.
	Path string
	// Files chooses among the objects below Path.
	Files source.Globs
	remote.Options
}

// Store is an object store.
type Store struct {
	// Scheme is the scheme of its URLs, for example "oss". Endpoint is its address.
	Scheme, Endpoint string
	// ListRight and GetRight are the store's names for the permissions to list a bucket and to read an object. Errors
	// mention them.
	ListRight, GetRight string
	// Anonymous says that requests are not signed.
	Anonymous bool
	Requests
	// CheckOnly is set in each model.File.
	CheckOnly bool
}

// Requests sends single requests to the store. If the status is not a success, the error is a
// *Refusal (see Transport). Source repeats requests that fail.
type Requests interface {
	// List returns a page of the objects whose keys begin with prefix. token is "" for the first
	// page. next is the token of the next page, or "" after the last one.
	List(ctx context.Context, prefix, token string) (page []Object, next string, err error)
	// Head returns the size of an object and its checksum, as in model.File. It fails if the object
	// has changed since it was listed. With a notfile.Error, the other results are valid.
	Head(ctx context.Context, o Object) (size int64, checksum string, err error)
	// Get requests length bytes of an object from offset on. It fails if the object has changed
	// since it was listed.
	Get(ctx context.Context, o Object, offset, length int64) (*http.Response, error)
	// Close closes idle connections.
	Close()
}

// Object is an object in a bucket, as it was listed.
type Object struct {
	Key  string
	Size int64 // bytes
	ETag string
	// Checksum is the store's checksum of the content, as in model.File, or "".
	Checksum string
	// Unfit says why the object cannot be a file of a model. It is "" if it can.
	Unfit string
}

// outcome gives a Source the methods Advice and LeftOut.
type outcome = choice.Outcome

// Source is a folder in a bucket. It implements publish.Source.
type Source struct {
	outcome
	cfg    Config
	store  Store
	prefix string // of all keys: empty, or with a slash at the end
	// asStored is set by AllowAsStored.
	asStored bool

	mu     sync.Mutex
	listed map[string]Object // by path
	// warnings and unfinished are further results of List.
	warnings, unfinished []string
}

// bucketName matches names that are safe in a host name and in a path. Stores have more rules.
var bucketName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]*$`)

// New checks the configuration. It sends no requests.
func New(cfg Config, store Store) (*Source, error) {
	cfg.SetDefaults()
	if !bucketName.MatchString(cfg.Bucket) {
		return nil, fmt.Errorf("%q is no bucket: give its name alone", cfg.Bucket)
	}
	if err := cfg.Files.Check(); err != nil {
		return nil, err
	}
	prefix := strings.Trim(cfg.Path, "/")
	if prefix != "" {
		if err := model.CheckPath(prefix); err != nil {
			return nil, fmt.Errorf("the directory in the bucket: %w", err)
		}
		prefix += "/"
	}
	return &Source{cfg: cfg, store: store, prefix: prefix, listed: map[string]Object{}}, nil
}

// AllowAsStored makes List take links and compressed objects for plain files, as releases have done.
// It is only for an image whose digest is known.
func (s *Source) AllowAsStored() { s.asStored = true }

// Close closes idle connections.
func (s *Source) Close() { s.store.Close() }

// String names the folder and the endpoint.
func (s *Source) String() string { return s.objectName(s.prefix) }

func (s *Source) objectName(key string) string {
	return fmt.Sprintf("%s://%s/%s at %s", s.store.Scheme, s.cfg.Bucket, key, s.store.Endpoint)
}

// ParseURL returns the parts of "SCHEME://bucket/path". The path is a key and is not decoded.
func ParseURL(scheme, url string) (bucket, path string, err error) {
	rest, ok := strings.CutPrefix(url, scheme+"://")
	bucket, path, _ = strings.Cut(rest, "/")
	if !ok || bucket == "" {
		return "", "", fmt.Errorf("%q is not of the form %s://bucket/path", url, scheme)
	}
	return bucket, path, nil
}

// repeat calls f, which sends a request about the object or folder key, until it succeeds. See
// remote.Options.Repeat. The error is an *Error, or ctx's own.
func (s *Source) repeat(
	ctx context.Context, o *remote.Options, key string, f func(ctx context.Context) error,
) error {
	return o.Repeat(ctx, key, storeErrors{s}, func(ctx context.Context, watch *pace.Watch) error {
		return f(withWatch(ctx, watch))
	})
}
