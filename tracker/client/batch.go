package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/shoal-project/shoal/tracker/internal/delta"
	"github.com/shoal-project/shoal/tracker/wire"
)

// AnnounceBatch announces complete blobs. It returns a reply for each of them, as in wire.BatchReply.
func (c *Client) AnnounceBatch(ctx context.Context, batch wire.BatchAnnounce) ([]*wire.AnnounceReply, error) {
	batch.Epoch = cmp.Or(batch.Epoch, c.Epoch())
	var answer wire.BatchReply
	if err := c.callJSON(ctx, http.MethodPost, wire.SwarmsPath, batch, &answer, 0); err != nil {
		return nil, fmt.Errorf("announce %d blobs: %w", len(batch.Blobs), err)
	}
	if len(answer.Replies) != len(batch.Blobs) {
		return nil, fmt.Errorf("announce %d blobs: the answer has %d replies", len(batch.Blobs), len(answer.Replies))
	}
	for _, reply := range answer.Replies {
		if reply != nil {
			c.setEpoch(reply.Epoch)
			break
		}
	}
	return answer.Replies, nil
}

// AnnounceAll is AnnounceBatch for all complete blobs of a node, however many they are. It sends
// only what has changed since the last call, so the blobs should keep their order. The replies may
// lack Holders, and must not be modified.
func (c *Client) AnnounceAll(ctx context.Context, batch wire.BatchAnnounce) ([]*wire.AnnounceReply, error) {
	blobs := slices.Clone(batch.Blobs)
	batch.Epoch, batch.Blobs = cmp.Or(batch.Epoch, c.Epoch()), nil
	var answer delta.BatchReply
	err := c.sent.blobs.send(ctx, c.Epoch(), func(base blobList, step stepper) (blobList, error) {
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
	if errors.Is(err, errOnlyWhole) {
		return c.announceInBatches(ctx, batch, blobs)
	}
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

func (c *Client) announceInBatches(ctx context.Context, batch wire.BatchAnnounce, blobs blobList) ([]*wire.AnnounceReply, error) {
	var all []*wire.AnnounceReply
	for batch.Blobs = range slices.Chunk(blobs, wire.MaxBatch) {
		replies, err := c.AnnounceBatch(ctx, batch)
		if err != nil {
			return nil, err
		}
		all = append(all, replies...)
	}
	return all, nil
}
