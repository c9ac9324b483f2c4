package client

import (
	"cmp"
	"context"
	"fmt"
	"net/http"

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
