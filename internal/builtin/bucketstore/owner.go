package bucketstore

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go/aws/request"
	"github.com/aws/aws-sdk-go/service/s3"

	"github.com/shoal-project/shoal/internal/retry"
)

const (
	// ownerFile has a line for the process that may change the bucket, one for its Pod, and one for
	// each earlier Pod, up to maxOwnerLines.
	ownerFile, maxOwnerLines = "/owner", 32
	// changeTime is how long a change may take, from the start of the check that has allowed it.
	changeTime = 10 * time.Second
	// handover also gives the store time to finish a change that it has received.
	handover = changeTime + 5*time.Second
)

// ErrReplaced means that another registry owns the bucket.
var ErrReplaced = errors.New("another registry has taken over the bucket. If this one should " +
	"run, give the other one a folder of its own in registry.bucket.url, and delete this Pod")

// takeOver makes this process the owner. It does not ask the previous one, which may be frozen.
func (b *Bucket) takeOver(ctx context.Context) error {
	if err := b.writeOwner(ctx); err != nil {
		return err
	}
	b.client.Handlers.Sign.PushBack(b.fence)
	if err := retry.Sleep(ctx, cmp.Or(b.cfg.Handover, handover)); err != nil {
		return err
	}
	return b.CheckOwner(ctx)
}

// writeOwner continues the epoch of the previous owner, or begins one.
func (b *Bucket) writeOwner(ctx context.Context) error {
	inTime, cancel := context.WithTimeout(ctx, changeTime)
	defer cancel()
	raw, err := b.GetContent(ctx, ownerFile)
	if unlessMissing(err) != nil {
		return err
	}
	lines := strings.Split(string(raw), "\n")
	own, pods := cmp.Or(b.cfg.Pod, b.run), lines[1:]
	if slices.Index(pods, own) > 0 {
		return ErrReplaced // a kubelet that is cut off restarts the containers of deleted Pods
	}
	_, epoch, _ := strings.Cut(lines[0], " ")
	b.epoch = cmp.Or(epoch, rand.Text())
	pods = slices.Compact(slices.Insert(pods, 0, own))
	lines = slices.Insert(pods, 0, b.ownerLine())
	lines = lines[:min(len(lines), maxOwnerLines)]
	raw = []byte(strings.Join(lines, "\n"))
	if epoch != "" { // no other registry may have worked since the read
		return b.PutContent(inTime, ownerFile, raw)
	}
	return b.PutContent(ctx, ownerFile, raw)
}

// ownerLine is the first line of ownerFile. Release 0.4.0 keeps no records, and replaces this line
// by one without an epoch.
func (b *Bucket) ownerLine() string { return b.run + " " + b.epoch }

// CheckOwner returns nil if this process owns the bucket, ErrReplaced, or why that is not known.
func (b *Bucket) CheckOwner(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, changeTime)
	defer cancel()
	raw, err := b.GetContent(ctx, ownerFile)
	if unlessMissing(err) != nil {
		return err
	}
	if !strings.HasPrefix(string(raw), b.ownerLine()+"\n") {
		return ErrReplaced
	}
	return nil
}

// fence runs before each attempt of each request. It lets only the owner change something.
func (b *Bucket) fence(r *request.Request) {
	method := r.HTTPRequest.Method
	if r.Error != nil || method == http.MethodGet || method == http.MethodHead {
		return
	}
	switch r.Params.(type) {
	case *s3.UploadPartInput, *s3.UploadPartCopyInput, *s3.CopyObjectInput, *s3.CompleteMultipartUploadInput:
		// These may take long. They only add to an upload, or store a blob under its digest.
	default:
		ctx, cancel := context.WithTimeout(r.Context(), changeTime)
		r.Handlers.Complete.PushBack(func(*request.Request) { cancel() })
		r.HTTPRequest = r.HTTPRequest.WithContext(ctx)
	}
	r.Error = b.CheckOwner(r.Context())
}
