package bucket

import (
	"cmp"
	"context"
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
	raw, err := b.GetContent(ctx, ownerFile)
	if err != nil && !isMissing(err) {
		return err
	}
	own, pods := cmp.Or(b.cfg.Pod, b.run), strings.Split(string(raw), "\n")[1:]
	if slices.Index(pods, own) > 0 {
		return ErrReplaced // a kubelet that is cut off restarts the containers of deleted Pods
	}
	pods = slices.Compact(slices.Insert(pods, 0, own))
	lines := slices.Insert(pods, 0, b.run)
	lines = lines[:min(len(lines), maxOwnerLines)]
	if err := b.PutContent(ctx, ownerFile, []byte(strings.Join(lines, "\n"))); err != nil {
		return err
	}
	b.client.Handlers.Sign.PushBack(b.fence)
	if err := retry.Sleep(ctx, cmp.Or(b.cfg.Handover, handover)); err != nil {
		return err
	}
	return b.CheckOwner(ctx)
}

// CheckOwner returns nil if this process owns the bucket, ErrReplaced, or why that is not known.
func (b *Bucket) CheckOwner(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, changeTime)
	defer cancel()
	raw, err := b.GetContent(ctx, ownerFile)
	if isMissing(err) || err == nil && !strings.HasPrefix(string(raw), b.run+"\n") {
		return ErrReplaced
	}
	return err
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
