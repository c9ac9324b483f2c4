// Package bucketstore is the storage of a built-in registry in S3 or OSS. Package server uses it.
//
// distribution's S3 driver does the work. This package adds what that lacks (ADR 39):
//
//	owner.go     only the registry that has started last changes the bucket
//	records.go   each write leaves evidence, without which nothing is deleted (ADR 41)
//	contents.go  that evidence for the tags and manifests of a repository
//	objects.go   files are found and deleted by their names, and not through lists
//	space.go     stored bytes are counted, and deleted uploads leave no parts behind
//	volume.go    the images of a volume are copied into the bucket
//	trial.go     a store that lacks what uploads need is found at the start
//	oss.go       addresses, keys and answers of Alibaba Cloud OSS
package bucketstore

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"net/http"
	"reflect"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go/aws"
	"github.com/aws/aws-sdk-go/aws/credentials"
	"github.com/aws/aws-sdk-go/aws/request"
	"github.com/aws/aws-sdk-go/service/s3"
	"github.com/distribution/distribution/v3/registry/storage/driver"
	s3driver "github.com/distribution/distribution/v3/registry/storage/driver/s3-aws"
	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/cloud/acr"
	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/disk/format"
	"github.com/shoal-project/shoal/internal/egress"
)

const (
	// partSize allows layers of 290 GiB, because S3 takes 10,000 parts. It must be a multiple of
	// 10 MiB: clients choose their chunks so that such parts leave no rest below S3's minimum.
	partSize = 30 << 20
	// S3 cannot rename. So it copies each finished upload, in parts of copySize.
	copySize, parallelCopies = 128 << 20, 32
	// maxSilence ends the requests to a store that has frozen.
	maxSilence = 2 * time.Minute
)

// Config describes a bucket. Keys or a role come from the environment, as for the tools
// of Amazon or, with oss://, of Alibaba Cloud.
type Config struct {
	// URL is s3://BUCKET[/FOLDER] or oss://BUCKET[/FOLDER].
	URL string
	// Endpoint is "" for Amazon S3. Region is us-east-1 by default, which most other stores accept.
	// OSS needs one of the two.
	Endpoint, Region string
	// Limit is how many bytes the blobs and unfinished uploads may take.
	Limit int64
	// Pod stays the same when the process is restarted. Default: each process is a new registry.
	Pod string
	// Handover is how long Open waits for the changes of an earlier registry. Only tests set it.
	Handover time.Duration
	// Transport replaces the connections to the store. Only tests set it.
	Transport http.RoundTripper
}

// Bucket is a storage driver for distribution.
type Bucket struct {
	*s3driver.Driver
	cfg       Config
	client    *s3.S3 // that of the driver
	name, run string // of the bucket, and of this process
	// epoch changes whenever a writer without records may have changed the bucket.
	epoch string
	// hadTags means that the folder had an image when it was opened.
	hadTags bool
	// These guard the records.
	blobLocks       concurrent.Locks[digest.Digest]
	repositoryLocks concurrent.Locks[string]

	mu    sync.Mutex
	sizes map[string]int64 // of blobs and uploads, by path
	used  int64            // their sum
}

// Open takes a bucket over. The error wraps format.ErrNewer if its format is above version.
func Open(ctx context.Context, cfg Config, version int) (*Bucket, error) {
	b, err := connect(ctx, cfg)
	if err != nil {
		return nil, err
	}
	if err := b.claimFormat(ctx, version); err != nil {
		return nil, fmt.Errorf("open %s (see the Helm values registry.bucket): %w", cfg.URL, err)
	}
	if err := b.takeOver(ctx); err != nil {
		return nil, fmt.Errorf("take over %s: %w", cfg.URL, err)
	}
	if err := b.measure(ctx); err != nil {
		return nil, fmt.Errorf("list the objects and multipart uploads of %s: %w", cfg.URL, err)
	}
	return b, nil
}

// HadImages reports whether Open has found a tag.
func (b *Bucket) HadImages() bool { return b.hadTags }

func connect(ctx context.Context, cfg Config) (*Bucket, error) {
	at, err := locate(cfg)
	if err != nil {
		return nil, err
	}
	if cfg.Limit <= 0 {
		return nil, errors.New("--bucket-limit: want a size above zero, such as 10TiB")
	}
	d, err := s3driver.New(ctx, s3driver.DriverParameters{
		Bucket: at.bucket, RootDirectory: at.folder, Region: cmp.Or(at.region, "us-east-1"),
		RegionEndpoint: at.endpoint, ForcePathStyle: at.pathStyle,
		Secure: true, V4Auth: true, StorageClass: "NONE", ChunkSize: partSize,
		MultipartCopyThresholdSize: copySize, MultipartCopyChunkSize: copySize,
		MultipartCopyMaxConcurrency: parallelCopies,
	})
	if err != nil {
		return nil, err
	}
	// The field is exported, but its struct is not. All tests fail if a new version changes it.
	client := reflect.ValueOf(d.StorageDriver).Elem().FieldByName("S3").Interface().(*s3.S3)
	if at.scheme == "oss" {
		client.Config.Credentials = credentials.NewCredentials(alibabaKeys{acr.DefaultKeys()})
	}
	if cfg.Transport == nil {
		outside := egress.Follow(&http.Transport{DialContext: dial, MaxIdleConnsPerHost: parallelCopies})
		cfg.Transport = egress.Transport{Base: outside}
	}
	client.Config.HTTPClient = &http.Client{
		Transport: cfg.Transport,
		// Another host must not get the session token.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	// The driver always sends an ACL, which needs a further right. Objects are private without one.
	client.Handlers.Build.PushBack(func(r *request.Request) { r.HTTPRequest.Header.Del("X-Amz-Acl") })
	client.Handlers.Build.PushFront(dropEarlyStart)
	client.Handlers.Unmarshal.PushFront(dropEmptyMarkers)
	return &Bucket{
		Driver: d, cfg: cfg, client: client, name: at.bucket, run: rand.Text(), sizes: map[string]int64{},
	}, nil
}

// dropEarlyStart removes a start that lies before all keys of a list. The driver's Walk sends one,
// and SeaweedFS 4.18 then lists nothing.
func dropEarlyStart(r *request.Request) {
	list, ok := r.Params.(*s3.ListObjectsV2Input)
	if ok && aws.StringValue(list.StartAfter) < aws.StringValue(list.Prefix) {
		list.StartAfter = nil
	}
}

// claimFormat checks or writes the version. It refuses a folder with the objects of somebody else,
// which would look like garbage.
func (b *Bucket) claimFormat(ctx context.Context, version int) error {
	raw, err := b.GetContent(ctx, "/"+format.File)
	if !isMissing(err) {
		return cmp.Or(err, format.Check(raw, version))
	}
	err = b.Walk(ctx, "/", func(found driver.FileInfo) error {
		if found.IsDir() {
			return nil
		}
		return fmt.Errorf("it has other objects, such as %s: name an empty folder", found.Path())
	})
	if err != nil {
		return err
	}
	return b.PutContent(ctx, "/"+format.File, fmt.Appendf(nil, `{"version":%d}`, version))
}

func dial(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := (&net.Dialer{Timeout: changeTime}).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	// Otherwise the kernel would still deliver a cancelled change when a partition ends.
	_ = conn.(*net.TCPConn).SetLinger(0) // it fails only for a closed connection
	return watchedConn{conn}, nil
}

// watchedConn fails after maxSilence without a byte in either direction.
type watchedConn struct{ net.Conn }

// Read implements io.Reader.
func (c watchedConn) Read(p []byte) (int, error) {
	_ = c.SetDeadline(time.Now().Add(maxSilence)) // Read reports a closed connection
	return c.Conn.Read(p)
}

// Write implements io.Writer.
func (c watchedConn) Write(p []byte) (int, error) {
	_ = c.SetDeadline(time.Now().Add(maxSilence)) // as above
	return c.Conn.Write(p)
}
