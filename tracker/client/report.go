package client

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/shoal-project/shoal/tracker/internal/delta"
	"github.com/shoal-project/shoal/tracker/wire"
)

// A request has at most so many items of a report. It then fits the tracker's limit for a node
// (1 MiB) or a mirror (64 MiB), even if each model has a long error.
const modelsPerRequest, mirrorModelsPerRequest, unusedPerRequest, usesPerRequest = 128, 8192, 4096, 256

// Report sends the progress of a node or mirror. Nodes repeat it at least every 10 seconds, and
// mirrors every 30 seconds. Only the models that have changed since the last call are sent.
func (c *Client) Report(ctx context.Context, p wire.Progress) error {
	_, err := c.ReportNode(ctx, p)
	return err
}

// ReportNode is Report with the tracker's answer. That is the zero value if p has no Sender.
func (c *Client) ReportNode(ctx context.Context, p wire.Progress) (reply wire.ProgressReply, err error) {
	p.Models, p.Unused = slices.Clone(p.Models), slices.Sorted(slices.Values(p.Unused))
	p.Uses = slices.Clone(p.Uses)
	err = c.sent.report.send(ctx, func(base wire.Progress, step stepper) (wire.Progress, error) {
		return p, c.reportChanges(ctx, base, p, step, &reply)
	})
	if err != nil {
		return wire.ProgressReply{}, fmt.Errorf("report progress: %w", err)
	}
	return reply, nil
}

func (c *Client) reportChanges(ctx context.Context, base, p wire.Progress, step stepper, reply *wire.ProgressReply) error {
	models, unused := delta.Diff(base.Models, p.Models), delta.Diff(base.Unused, p.Unused)
	uses := delta.Diff(base.Uses, p.Uses)
	p.Models, p.Unused, p.Uses = nil, nil, nil
	perRequest := modelsPerRequest
	if wire.IsMirror(p.Node) && c.base.Scheme == "https" { // only its certificate proves a mirror
		perRequest = mirrorModelsPerRequest
	}
	for {
		msg := delta.Progress{Rest: p}
		msg.Models, models = models.Cut(perRequest)
		msg.Unused, unused = unused.Cut(unusedPerRequest)
		msg.Uses, uses = uses.Cut(usesPerRequest)
		msg.Step = step(len(models)+len(unused)+len(uses) > 0)
		err := c.callJSON(ctx, http.MethodPatch, wire.ProgressPath, msg, reply, 0)
		if errors.Is(err, errNoContent) {
			err = nil
		}
		if err != nil || !msg.More {
			return err
		}
	}
}
