package registry

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"

	"github.com/shoal-project/shoal/internal/traffic/pace"
)

// maxDocument is how many bytes of an answer fetchDocument holds: enough for any manifest.
const maxDocument = 4 << 20

// fetchDocument sends a request whose answer is short: a manifest, a token or a list. It reads the answer before it
// returns, because only a whole new request can replace a slow connection, and oras-go would not send one.
func (t *transport) fetchDocument(req *http.Request) (*http.Response, error) {
	for transfer := new(pace.Transfer); ; {
		resp, err := t.sendWatched(req, transfer)
		if err != nil || resp.Body == http.NoBody || resp.ContentLength > maxDocument {
			return resp, err
		}
		head, err := io.ReadAll(io.LimitReader(resp.Body, maxDocument))
		// The status is all that counts of a refusal, and of the answer to a write.
		repeatable := resp.StatusCode == http.StatusOK && (req.Method == http.MethodGet || req.Method == http.MethodPost)
		slow := errors.Is(err, pace.ErrSlow)
		if !repeatable || !slow && !errors.Is(err, pace.ErrStalled) {
			resp.Body = &documentBody{ReadCloser: resp.Body, head: bytes.NewReader(head), err: err}
			return resp, nil
		}
		resp.Body.Close()
		again, ok := rewind(req)
		if !slow || !ok {
			return nil, fmt.Errorf("%w: %w", errShortBody, err)
		}
		req = again
	}
}

// documentBody is a body whose head was read already.
type documentBody struct {
	io.ReadCloser
	head *bytes.Reader
	err  error // that has ended the head
}

// Read implements io.Reader.
func (b *documentBody) Read(p []byte) (int, error) {
	switch {
	case b.head.Len() > 0:
		return b.head.Read(p)
	case b.err != nil:
		return 0, b.err
	}
	return b.ReadCloser.Read(p)
}
