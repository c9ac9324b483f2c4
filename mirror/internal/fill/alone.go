package fill

import (
	"context"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/model/draft"
	"github.com/shoal-project/shoal/mirror/upstreams"
)

// A node that is the only one to want a blob of an ordinary image needs neither swarms nor the hashes of segments. This
// file tells a node whether that is so. Other nodes show up by asking the same, or by asking for segments.
//
// The only node of a draft's file asks for segments, too, but reads each without waiting for the answer.

// AskAlone starts the blob's fill if necessary, and reports whether this call has started it. A passing blob always
// needs its swarms, because upstream would send again what a second node reads. The errors are those of Blob.
func (c *Cache) AskAlone(ctx context.Context, repo upstreams.Repository, d digest.Digest) (bool, error) {
	if draft.Is(repo.Upstream) {
		return c.askAloneWithDraft(ctx, repo, d)
	}
	blob, result, err := c.countedBlob(ctx, repo, d)
	if err != nil {
		return false, err
	}
	defer blob.Close()
	alone := result == "fill" && blob.fill.window == nil
	if !alone {
		blob.fill.noteShared()
	}
	return alone, nil
}

// askAloneWithDraft reports whether a node is the first to ask for a file of a draft. Its request for a confirmation may
// have started the fill.
func (c *Cache) askAloneWithDraft(ctx context.Context, repo upstreams.Repository, d digest.Digest) (bool, error) {
	passed, err := c.passedSegments(ctx, repo, d, 0)
	if err != nil {
		return false, err
	}
	if len(passed.Segments) > 0 { // another node has the beginning, so no new fill must read that again
		if f := c.findFill(repo, d); f != nil {
			f.noteShared()
		}
		return false, nil
	}
	blob, err := c.Blob(ctx, repo, d)
	if err != nil {
		return false, err
	}
	defer blob.Close()
	isSecond := blob.fill.wasAsked.Swap(true)
	if isSecond {
		blob.fill.noteShared()
	}
	return !isSecond, nil
}

// WatchAlone returns false when a second node wants the blob, and true if ctx ends first. The errors are those of Blob.
func (c *Cache) WatchAlone(ctx context.Context, repo upstreams.Repository, d digest.Digest) (bool, error) {
	blob, err := c.Blob(ctx, repo, d)
	if err != nil {
		return false, err
	}
	defer blob.Close()
	select {
	case <-blob.fill.shared:
		return false, nil
	case <-ctx.Done():
		return true, nil
	}
}

func (f *fill) noteShared() { f.sharedOnce.Do(func() { close(f.shared) }) }
