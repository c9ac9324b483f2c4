package registry

import (
	"context"
	"net/http"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/pullapi"
	"github.com/shoal-project/shoal/internal/retry"
)

// recheckTime is how long a mirror may take to check a blob: enough for 100 GB on a slow disk.
const recheckTime = 10 * time.Minute

var _ model.MirrorRepository = (*Repository)(nil)

// ReportWrongBytes tells a mirror that it sent wrong bytes of a blob. It returns when the mirror has checked its
// copy. It does nothing if the registry is not a mirror.
func (r *Repository) ReportWrongBytes(ctx context.Context, d digest.Digest) error {
	if !r.IsMirror() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, recheckTime)
	defer cancel()
	for {
		req, err := http.NewRequestWithContext(ctx, http.MethodHead, r.URL("blobs/"+d.String()), http.NoBody)
		if err != nil {
			return err
		}
		req.Header.Set(pullapi.WrongBytesHeader, "1")
		resp, err := r.do(req)
		if err != nil {
			return r.Explain("have "+d.String()+" checked", err)
		}
		resp.Body.Close()
		if resp.Header.Get(pullapi.WrongBytesHeader) != pullapi.Checking {
			return nil
		}
		if err := retry.Sleep(ctx, time.Second); err != nil {
			return err
		}
	}
}
