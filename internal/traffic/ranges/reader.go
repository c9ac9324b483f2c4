package ranges

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"
)

// BufferSize is how many bytes are read, hashed and written at once.
const BufferSize = 256 << 10

var buffers = sync.Pool{New: func() any { return new([BufferSize]byte) }}

// GetBuffer returns a buffer, which the caller gives back with PutBuffer.
func GetBuffer() *[BufferSize]byte { return buffers.Get().(*[BufferSize]byte) }

// PutBuffer takes a buffer of GetBuffer back.
func PutBuffer(b *[BufferSize]byte) { buffers.Put(b) }

// Run is Count consecutive pieces.
type Run struct{ First, Count int }

// End returns the piece after the run.
func (r Run) End() int { return r.First + r.Count }

// Append adds piece i to runs. It extends the last run, unless that has maxCount pieces or does not end before i.
func Append(runs []Run, i, maxCount int) []Run {
	if last := len(runs) - 1; last >= 0 && runs[last].End() == i && runs[last].Count < maxCount {
		runs[last].Count++
		return runs
	}
	return append(runs, Run{i, 1})
}

// Holder sends n bytes of a blob from off on.
type Holder interface {
	Range(ctx context.Context, off, n int64) (io.ReadCloser, error)
}

// Pieces takes what one call of Reader.Read receives.
type Pieces interface {
	Have(i int) bool
	// Write takes the bytes of piece i in order. off is a multiple of BufferSize.
	Write(i int, b []byte, off int64) error
	// Finish is called after the last byte of piece i. It verifies the piece if it can.
	Finish(i int) error
}

// Reader reads the pieces of a blob.
type Reader struct {
	Size, PieceLength int64 // in bytes
	To                Pieces
	// Wait is called before n bytes are read, and may delay that. Received is called afterwards.
	Wait     func(ctx context.Context, n int) error
	Received func(n int)
}

// Read fetches a run with one request, without the pieces at its ends that are there already. After an error, rest
// begins with the piece that has failed.
func (r Reader) Read(ctx context.Context, from Holder, run Run) (rest Run, err error) {
	if run = r.trim(run); run.Count == 0 {
		return run, nil
	}
	start := int64(run.First) * r.PieceLength
	body, err := from.Range(ctx, start, min(int64(run.End())*r.PieceLength, r.Size)-start)
	if err != nil {
		return run, err
	}
	defer body.Close()
	buf := GetBuffer()
	defer PutBuffer(buf)
	// The request ends early if other holders have sent the rest.
	for ; r.trim(run).Count > 0; run = (Run{run.First + 1, run.Count - 1}) {
		if err := r.readPiece(ctx, body, run.First, buf[:]); err != nil {
			return run, err
		}
	}
	return Run{}, nil
}

func (r Reader) trim(run Run) Run {
	for run.Count > 0 && r.To.Have(run.First) {
		run = Run{run.First + 1, run.Count - 1}
	}
	for run.Count > 0 && r.To.Have(run.End()-1) {
		run.Count--
	}
	return run
}

func (r Reader) readPiece(ctx context.Context, body io.Reader, i int, buf []byte) error {
	length := min(r.PieceLength, r.Size-int64(i)*r.PieceLength)
	for at := int64(0); at < length; at += BufferSize {
		part := buf[:min(BufferSize, length-at)]
		if err := r.Wait(ctx, len(part)); err != nil {
			return err
		}
		n, err := r.fill(body, part)
		if err != nil {
			return fmt.Errorf("after %d of %d bytes: %w", at+int64(n), length, err)
		}
		if err := r.To.Write(i, part, at); err != nil {
			return err
		}
	}
	return r.To.Finish(i)
}

// reportEvery keeps a slow link, which needs minutes for a buffer, from looking like a dead one.
const reportEvery = 5 * time.Second

// fill is io.ReadFull that calls Received.
func (r Reader) fill(body io.Reader, buf []byte) (n int, err error) {
	reported, reportedAt := 0, time.Now()
	for n < len(buf) && err == nil {
		var got int
		got, err = io.ReadAtLeast(body, buf[n:], 1)
		n += got
		if n == len(buf) || err != nil || time.Since(reportedAt) >= reportEvery {
			r.Received(n - reported)
			reported, reportedAt = n, time.Now()
		}
	}
	if n > 0 && errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	return n, err
}
