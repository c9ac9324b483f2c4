package server

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"time"

	"github.com/opencontainers/go-digest"
	"oras.land/oras-go/v2/errdef"

	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/builtin/bucketstore"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/testkit/s3store"
	"github.com/shoal-project/shoal/internal/testkit/tier"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// TestMain keeps Amazon's library away from the machine's own credentials and metadata service.
func TestMain(m *testing.M) {
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "AWS_") {
			os.Unsetenv(name)
		}
	}
	for name, value := range map[string]string{
		"AWS_ACCESS_KEY_ID": "key", "AWS_SECRET_ACCESS_KEY": "secret", "AWS_EC2_METADATA_DISABLED": "true",
		"AWS_SHARED_CREDENTIALS_FILE": os.DevNull, "AWS_CONFIG_FILE": os.DevNull,
	} {
		os.Setenv(name, value)
	}
	m.Run()
}

// addBucket gives the next server an empty bucket.
func (f *fixture) addBucket() {
	f.store = s3store.New()
	front := httptest.NewServer(f.store)
	f.t.Cleanup(front.Close)
	f.bucket = &bucketstore.Config{URL: "s3://models/shoal", Endpoint: front.URL, Limit: 1 << 40, Handover: time.Nanosecond}
}

func newBucketFixture(t *testing.T) *fixture {
	f := newFixture(t)
	f.dir = ""
	f.addBucket()
	f.restart()
	return f
}

func inBothStorages(t *testing.T, test func(*testing.T, *fixture)) {
	t.Parallel()
	t.Run("volume", func(t *testing.T) { test(t, newFixture(t)) })
	t.Run("bucket", func(t *testing.T) {
		f := newBucketFixture(t)
		test(t, f)
		f.wantCounted()
	})
}

// wantCounted checks that the registry knows how much its bucket has.
func (f *fixture) wantCounted() {
	f.t.Helper()
	if room, _ := f.server.Load().reservations.room(); f.bucket.Limit-room != f.stored() {
		f.t.Errorf("the registry counts %d bytes, and the bucket has %d", f.bucket.Limit-room, f.stored())
	}
}

func wantError(t *testing.T, err error, words ...string) {
	t.Helper()
	for _, want := range words {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want %q in: %v", want, err)
		}
	}
}

// beginUpload sends a shard of zeros, and does not commit it.
func (f *fixture) beginUpload() (repo *registry.Repository, location string) {
	ctx := wait.Context(f.t)
	repo = f.open("a@v1", "a/model")
	f.inChunks = true
	must(f.t, repo.Reserve(ctx, "v1", shard))
	location, err := repo.StartUpload(ctx)
	must(f.t, err)
	location, err = repo.UploadChunk(ctx, location, 0, make([]byte, shard))
	must(f.t, err)
	return repo, location
}

func zeros(n int) digest.Digest { return digest.FromBytes(make([]byte, n)) }

func isCopy(r *http.Request) bool { return r.Header.Get("X-Amz-Copy-Source") != "" }

// refuse lets the bucket refuse some requests.
func (f *fixture) refuse(matches func(*http.Request) bool) {
	f.store.Before.Store(new(func(r *http.Request) int {
		if matches(r) {
			return http.StatusForbidden
		}
		return 0
	}))
}

// TestBucketLimit: the parts of an unfinished upload count, also in the next registry, until they are deleted.
func TestBucketLimit(t *testing.T) {
	t.Parallel()
	f := newBucketFixture(t)
	repo, _ := f.beginUpload()
	f.wantCounted()
	f.bucket.Limit = shard + shard/2
	f.restart()
	f.wantShards(1)
	f.wantCounted()
	err := f.open("b@v1", "b/model").Reserve(wait.Context(t), "v1", shard)
	wantError(t, err, "the model needs 16", "registry.bucket.limit", "--bucket-limit")
	must(t, repo.EndReservation(wait.Context(t), "v1"))
	f.wantShards(0)
	f.push("b", "v1", 1)
	f.wantCounted()
}

// TestBrokenChunkInBucket: it leaves no short part, and the next registry continues the upload.
func TestBrokenChunkInBucket(t *testing.T) {
	t.Parallel()
	f, ctx := newBucketFixture(t), wait.Context(t)
	repo, location := f.beginUpload()
	const part = 30 << 20
	body := io.MultiReader(bytes.NewReader(make([]byte, part+2<<20)), iotest.ErrReader(io.ErrClosedPipe))
	_, err := repo.SendPart(ctx, location, registry.Part{Body: body, Offset: shard, Length: 2 * part})
	wantError(t, err, "closed pipe")
	for range maxChunkWrites { // until the request has ended
		f.server.Load().chunks <- struct{}{}
	}
	f.restart()
	location, has, err := repo.UploadStatus(ctx, location)
	if err != nil || has != shard+part {
		t.Fatalf("the upload has %d bytes: %v", has, err)
	}
	location, err = repo.UploadChunk(ctx, location, has, []byte{0})
	must(t, err)
	must(t, repo.CommitUpload(ctx, location, zeros(shard+part+1), has+1))
	f.wantCounted()
}

// TestSlowCommit: the copy goes on when the client has given up, and its next try finds the blob.
func TestSlowCommit(t *testing.T) {
	t.Parallel()
	f := newBucketFixture(t)
	repo, location := f.beginUpload()
	impatient, giveUp := context.WithCancel(wait.Context(t))
	defer giveUp()
	repeated := make(chan struct{})
	f.store.Before.Store(new(func(r *http.Request) int {
		if isCopy(r) {
			giveUp()
			<-repeated
		}
		return 0
	}))
	wantError(t, repo.CommitUpload(impatient, location, zeros(shard), shard), "canceled")
	release := sync.OnceFunc(func() { close(repeated) })
	f.before.Store(new(func(*http.Request) { release() }))
	must(t, repo.CommitUpload(wait.Context(t), location, zeros(shard), shard))
}

// TestInterruptedCommit: the client learns that it has to begin again.
func TestInterruptedCommit(t *testing.T) {
	t.Parallel()
	f, ctx := newBucketFixture(t), wait.Context(t)
	repo, location := f.beginUpload()
	f.refuse(isCopy)
	wantError(t, repo.CommitUpload(ctx, location, zeros(shard), shard), "commit")
	f.restart()
	if _, _, err := repo.UploadStatus(ctx, location); !errors.Is(err, errdef.ErrNotFound) {
		t.Errorf("the state of the upload: %v", err)
	}
	must(t, repo.EndReservation(ctx, "v1"))
	f.wantShards(0)
}

// TestOldRegistryReturns: a registry freezes just before it deletes a layer, which the next one then uses.
func TestOldRegistryReturns(t *testing.T) {
	t.Parallel()
	f := newBucketFixture(t)
	f.bucket.Pod = "old"
	f.restart()
	f.restart() // a Pod keeps its bucket
	old, layer := f.server.Load(), f.push("a", "v1", 1).Image.Layers[0].Digest
	f.untag("a/model", "v1")
	frozen, thaw := make(chan struct{}), make(chan struct{})
	f.store.Before.Store(new(func(r *http.Request) int {
		if strings.HasSuffix(r.URL.Path, layer.Encoded()+"/link") { // the last read before the deletion
			f.store.Before.Store(nil)
			close(frozen)
			<-thaw
		}
		return 0
	}))
	var collecting sync.WaitGroup
	collecting.Go(f.collect)
	<-frozen
	f.bucket.Pod = "new"
	f.restart()
	f.push("b", "v1", 1)

	f.refuse(func(r *http.Request) bool {
		if !isRead(r.Method) {
			t.Errorf("the old registry sends %s %s", r.Method, r.URL)
		}
		return false
	})
	close(thaw)
	collecting.Wait()
	f.isComplete("b/model", "v1")
	f.server.Store(old)
	for path, method := range map[string]string{
		"/v2/b/model/manifests/v1": "DELETE", "/v2/b/model/blobs/uploads/": "POST",
		"/v2/b/model/_shoal/reservations/v2?bytes=1": "PUT", builtin.StatusPath: "GET",
	} {
		if status := f.send("hub", method, path, ""); status < 500 {
			t.Errorf("%s %s: status %d", method, path, status)
		}
	}
	f.bucket.Pod = "old"
	if _, err := New(t.Context(), f.config()); !errors.Is(err, bucketstore.ErrReplaced) {
		t.Errorf("a restart in the old Pod: %v", err)
	}
}

// TestBucketFailsDuringCollection: whichever request fails, no image loses anything.
func TestBucketFailsDuringCollection(t *testing.T) {
	t.Parallel()
	f := newBucketFixture(t)
	f.push("a", "v1", 1)
	f.collect()
	size := f.store.Bytes("")
	var left atomic.Int64
	f.refuse(func(*http.Request) bool { return left.Add(-1) == 0 })
	for n := int64(1); left.Load() <= 0; n++ {
		left.Store(n)
		f.server.Load().noteChange("a/model")
		f.server.Load().noteChange("a/deleted")
		f.server.Load().noteGarbage()
		f.collect()
		if f.store.Bytes("") != size {
			t.Fatalf("the failure of request %d has deleted something", n)
		}
	}
}

// TestRequestsForManyModels: a collection sends no request for each model.
func TestRequestsForManyModels(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	f := newBucketFixture(t)
	f.push("a", "v1", 1)
	const models, blobs = 2000, 8
	for i := range models * blobs {
		d := digest.FromString(fmt.Sprint(i))
		f.store.Put("shoal"+layout{}.blob(d), "x")
		f.store.Put("shoal"+layout{}.in(fmt.Sprint("many/", i/blobs), layersDir)+"/sha256/"+d.Encoded()+"/link", d.String())
	}
	var requests atomic.Int64
	f.refuse(func(*http.Request) bool { requests.Add(1); return false })
	f.collect()
	afterUpload := requests.Swap(0)
	f.untag("a/model", "v1")
	f.collect()
	t.Logf("%d requests after an upload, and %d for a deletion", afterUpload, requests.Load())
	if afterUpload > 20 || requests.Load() > 150 || f.stored() != models*blobs {
		t.Errorf("too many requests, or a wrong rest of %d bytes", f.stored())
	}
}

func TestCopyVolume(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.push("a", "v1", 1)
	f.push("b", "v1", 2)
	f.addBucket()
	f.refuse(func(r *http.Request) bool {
		return r.Method == http.MethodPost && r.URL.Query().Has("uploadId") && strings.Contains(r.URL.Path, "/blobs/")
	})
	_, err := New(t.Context(), f.config())
	wantError(t, err, "to the bucket", "403")
	if f.store.Bytes(currentLink) > 0 {
		t.Error("an incomplete image has a tag")
	}
	f.store.Before.Store(nil)
	f.restart()
	f.wantShards(2)
	f.wantCounted()
	f.isComplete("a/model", "v1")

	f.untag("b/model", "v1")
	f.restart()
	f.wantShards(1) // the deleted model does not return

	inBucket := f.bucket
	f.bucket = nil
	f.restart()
	f.isComplete("b/model", "v1")
	f.untag("a/model", "v1")
	f.push("a", "v1", 3)
	f.bucket = inBucket
	_, err = New(t.Context(), f.config())
	wantError(t, err, "different images", "a/model")
}

func TestUnusableBucket(t *testing.T) {
	t.Parallel()
	for want, prepare := range map[string]func(*fixture){
		"a newer release":      func(f *fixture) { f.store.Put("shoal/format", `{"version":2}`) },
		"name an empty folder": func(f *fixture) { f.store.Put("shoal/docker/other", "x") },
		"registry.bucket":      func(f *fixture) { f.refuse(func(*http.Request) bool { return true }) },
		"s3://BUCKET/FOLDER":   func(f *fixture) { f.bucket.URL = "s3://models/../other" },
		"--bucket-endpoint":    func(f *fixture) { f.bucket.Endpoint += "/path" },
		"--bucket-limit":       func(f *fixture) { f.bucket.Limit = 0 },
	} {
		f := &fixture{t: t}
		f.addBucket()
		prepare(f)
		before := f.store.Bytes("")
		_, err := New(t.Context(), f.config())
		wantError(t, err, want)
		if f.store.Bytes("") != before {
			t.Errorf("%s: the bucket was changed", want)
		}
	}
}

// TestEmptyLists: a store that begins to list nothing loses no image, and is refused at the next start.
func TestEmptyLists(t *testing.T) {
	t.Parallel()
	f := newBucketFixture(t)
	f.push("a", "v1", 1)
	f.refuse(func(r *http.Request) bool {
		if r.URL.Query().Has("max-keys") { // a deletion still finds its objects
			r.URL.RawQuery += "&start-after=z"
		}
		return false
	})
	f.collect()
	f.isComplete("a/model", "v1")
	_, err := New(t.Context(), f.config())
	wantError(t, err, "the list lacks objects")
}

// TestBucketWithRole gets credentials as a Pod does with EKS Pod Identity, for a whole bucket.
func TestBucketWithRole(t *testing.T) {
	agent := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `{"AccessKeyId":"role","SecretAccessKey":"s","Token":"session","Expiration":"2100-01-01T00:00:00Z"}`)
	}))
	defer agent.Close()
	t.Setenv("AWS_ACCESS_KEY_ID", "")
	t.Setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", agent.URL)
	f := newFixture(t)
	f.addBucket()
	f.bucket.URL = "s3://models"
	f.refuse(func(r *http.Request) bool {
		return r.Header.Get("X-Amz-Security-Token") != "session" || r.Header["X-Amz-Acl"] != nil
	})
	f.restart()
	f.push("a", "v1", 1)
	f.restart()
	f.wantShards(1)
	f.isComplete("a/model", "v1")
}
