package client

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"

	"github.com/shoal-project/shoal/tracker/internal/delta"
	"github.com/shoal-project/shoal/tracker/wire"
)

// AnnounceAll announces all complete blobs of a node, however many they are. It sends only what has
// changed since the last call, so the blobs should keep their order. It returns a reply for each
// blob, or nil if the tracker refuses it. The replies may lack Holders, and must not be modified.
func (c *Client) AnnounceAll(ctx context.Context, batch wire.BatchAnnounce) ([]*wire.AnnounceReply, error) {
	blobs := slices.Clone(batch.Blobs)
	batch.Epoch, batch.Blobs = cmp.Or(batch.Epoch, c.Epoch()), nil
	var answer delta.BatchReply
	err := c.sent.blobs.send(ctx, func(base blobList, step stepper) (blobList, error) {
		for edits := delta.Diff(base, blobs); ; {
			msg := delta.Batch{Rest: batch}
			msg.Blobs, edits = edits.Cut(wire.MaxBatch)
			msg.Step = step(len(edits) > 0)
			err := c.callJSON(ctx, http.MethodPatch, wire.SwarmsPath, msg, &answer, 0)
			if err != nil || !msg.More {
				return blobs, err
			}
		}
	})
	if err == nil && answer.Usual.Epoch == "" {
		err = errOtherAnswer
	}
	if err != nil {
		return nil, fmt.Errorf("announce %d blobs: %w", len(blobs), err)
	}
	c.setEpoch(answer.Usual.Epoch)
	replies := make([]*wire.AnnounceReply, len(blobs))
	for i := range replies {
		replies[i] = &answer.Usual
		if other, ok := answer.Others[i]; ok {
			replies[i] = other
		}
	}
	return replies, nil
}

type blobList = []wire.CompleteBlob
