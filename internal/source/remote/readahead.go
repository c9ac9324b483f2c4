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
	// Request sends one request for n bytes from offset on, and returns the body of the answer. It is
	// called from several goroutines.
	Request func(ctx context.Context, offset int64, n int) (io.ReadCloser, error)
	Errors
}

// Open returns the file's bytes from offset on. Requests that fail are repeated, each from the first
// byte that did not arrive. ctx and Close end the requests that are under way.
func (o *Options) Open(ctx context.Context, f File, offset int64) io.ReadCloser {
	tuner := o.tuner
	if tuner == nil {
		tuner = readahead.NewTuner(readahead.Limits{Least: o.ReadAhead, Most: o.ReadAhead})
	}
	// A range takes as many requests as necessary.
	fetch := func(ctx context.Context, offset int64, buf []byte, arrived func(n int)) error {
		got, transfer := 0, &pace.Transfer{Size: offset + int64(len(buf))}
		return o.repeatWatched(ctx, f.Name, f, transfer, func(ctx context.Context, alive func()) error {
			body, err := f.Request(ctx, offset+int64(got), len(buf)-got)
			if err != nil {
				return err
			}
			defer body.Close()
			n, err := readahead.ReadFull(Watch(body, alive), buf[got:], arrived)
			got += n
			o.countRead(n)
			return err
		})
	}
	return readahead.Open(ctx, tuner, readahead.File{Size: f.Size, RangeBytes: o.RangeBytes, Fetch: fetch}, offset)
}
