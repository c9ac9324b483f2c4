package remote

import (
	"context"
	"io"

	"github.com/shoal-project/shoal/internal/traffic/pace"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
)

// File is a file on a server.
type File struct {
	// Name is passed to Errors.Explain.
	Name string
	// Size is in bytes.
	Size int64
	// Request sends one request for n bytes from offset on, and returns the body of the answer
	// from watch.Answer. It is called from several goroutines.
	Request Request
	Errors
}

// Request is the type of File.Request.
type Request func(ctx context.Context, watch *pace.Watch, offset int64, n int) (io.ReadCloser, error)

// Open returns the file's bytes from offset on. Requests that fail are repeated, each from the first
// byte that did not arrive. ctx and Close end the requests that are under way.
func (o *Options) Open(ctx context.Context, f File, offset int64) io.ReadCloser {
	tuner := o.tuner
	if tuner == nil {
		tuner = readahead.NewTuner(readahead.Limits{Least: o.ReadAhead, Most: o.ReadAhead})
	}
	o = o.For(o.caller.OnThrottle(tuner.ThrottleNow))
	// A range takes as many requests as necessary.
	fetch := func(ctx context.Context, offset int64, buf []byte, arrived func(n int)) error {
		got, transfer := 0, &pace.Transfer{Size: offset + int64(len(buf))}
		return o.repeatWatched(ctx, f.Name, f, transfer, func(ctx context.Context, watch *pace.Watch, alive func()) error {
			body, err := f.Request(ctx, watch, offset+int64(got), len(buf)-got)
			if err != nil {
				return err
			}
			defer body.Close()
			n, err := readahead.ReadFull(&watched{body, alive}, buf[got:], arrived)
			got += n
			o.countRead(n)
			return err
		})
	}
	file := readahead.File{Size: f.Size, RangeBytes: o.RangeBytes, Fetch: fetch, Caller: o.caller}
	return readahead.Open(ctx, tuner, file, offset)
}
