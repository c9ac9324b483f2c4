package client

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"strings"
	"sync/atomic"
	"time"

	"github.com/shoal-project/shoal/internal/stream"
	"github.com/shoal-project/shoal/tracker/wire"
)

// request is one HTTP request to the tracker.
type request struct {
	method, path string
	contentType  string
	body         []byte
	limit        int64         // maximum size of the answer in bytes; 0 means maxAnswer
	wait         time.Duration // how long the tracker may wait before it answers a long poll
}

// maxAnswer is the maximum size of answers other than hash layers. The progress of 5,000 nodes fits.
const maxAnswer = 64 << 20

// errNoContent means that the tracker answered with status 204 where the caller expects a value.
var errNoContent = errors.New("tracker answers without content")

// callJSON sends `in` as JSON and decodes the answer into `out`. A nil `in` or `out` means that there is no body. The
// error is errNoContent if out is not nil and the answer is empty.
func (c *Client) callJSON(ctx context.Context, method, path string, in, out any, wait time.Duration) error {
	req := request{method: method, path: path, wait: wait}
	if in != nil {
		body, err := json.Marshal(in)
		if err != nil {
			return err
		}
		req.body, req.contentType = body, "application/json"
	}
	send := c.send
	if method == http.MethodGet {
		send = c.get
	}
	body, err := send(ctx, req)
	if err != nil || out == nil {
		return err
	}
	if body == nil {
		return errNoContent
	}
	if err := json.Unmarshal(body, out); err != nil {
		return fmt.Errorf("answer: %w", err)
	}
	return nil
}

// get sends a GET request. It tries a second time if the connection failed: a tracker that restarts closes the
// connections that the client kept open.
func (c *Client) get(ctx context.Context, req request) ([]byte, error) {
	req.method = http.MethodGet
	body, err := c.send(ctx, req)
	_, answered := errors.AsType[*Error](err)
	if err == nil || answered || ctx.Err() != nil || errors.Is(err, context.DeadlineExceeded) {
		return body, err
	}
	return c.send(ctx, req)
}

// send sends a request and returns the body of the answer, or nil for status 204.
func (c *Client) send(ctx context.Context, req request) ([]byte, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	timeout := time.AfterFunc(c.timeout+req.wait, func() { cancel(context.DeadlineExceeded) })
	defer timeout.Stop()
	var connected atomic.Bool // if not, a timeout says nothing about the connections that exist
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GotConn: func(httptrace.GotConnInfo) {
			// A timeout closes the connection. Right after a slow handshake, that would waste it.
			connected.Store(true)
			timeout.Reset(c.timeout + req.wait)
		},
	})
	target := strings.TrimSuffix(c.base.String(), "/") + req.path
	r, err := http.NewRequestWithContext(ctx, req.method, target, bytes.NewReader(req.body))
	if err != nil {
		return nil, err
	}
	if req.contentType != "" {
		r.Header.Set("Content-Type", req.contentType)
	}
	resp, err := c.http.Do(r)
	if errors.Is(err, context.DeadlineExceeded) && connected.Load() {
		c.Close() // if the tracker's node is lost, each of the other connections would cost one more timeout
	}
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode/100 != 2 {
		return nil, readError(resp)
	}
	if resp.StatusCode == http.StatusNoContent {
		return nil, nil
	}
	limit := req.limit
	if limit == 0 {
		limit = maxAnswer
	}
	body, err := stream.ReadAll(resp.Body, limit)
	if err != nil {
		return nil, fmt.Errorf("answer: %w", err)
	}
	return body, nil
}

// readError converts a wire.ErrorReply to an *Error. A proxy between client and tracker can answer with any other text,
// which becomes the message.
func readError(resp *http.Response) error {
	text, err := io.ReadAll(io.LimitReader(resp.Body, 4096))
	if err != nil {
		return err
	}
	var doc wire.ErrorReply
	if json.Unmarshal(text, &doc) != nil || doc.Error == "" {
		doc.Error = strings.TrimSpace(string(text))
	}
	return &Error{Status: resp.StatusCode, Message: doc.Error, Reason: doc.Reason}
}
