package pace

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/faults"
)

const (
	kib, mib, gib = 1 << 10, 1 << 20, 1 << 30
	silence       = 30 * time.Second
)

// speed gives the rate of a connection that has sent some bytes. The first connection has number 0.
type speed func(connection int, sent int64) (bytesPerSecond int64)

func always(rate int64) speed { return func(int, int64) int64 { return rate } }

// trickling makes the first connections slow after a fast start.
func trickling(connections int, after, rate int64) speed {
	return func(connection int, sent int64) int64 {
		if connection < connections && sent >= after {
			return rate
		}
		return 100 * mib
	}
}

// download is a transfer in virtual time. Its reads only count bytes.
type download struct {
	size      int64
	speed     speed
	noRanges  bool
	noLength  bool
	busy      time.Duration // of the reader, after each read
	pauseEach int           // each such read first waits for 25 s
}

type simulatedBody struct {
	download
	ctx        context.Context
	connection int
	sent, left int64
	reads      int
}

var buffer = make([]byte, 64*mib) // its length is that of the longest read

func (b *simulatedBody) Read([]byte) (int, error) {
	if b.ctx.Err() != nil {
		return 0, b.ctx.Err()
	}
	if b.reads++; b.pauseEach > 0 && b.reads%b.pauseEach == 0 {
		time.Sleep(25 * time.Second)
	}
	rate := b.speed(b.connection, b.sent)
	n := min(rate, max(256*kib, b.sent), b.left, int64(len(buffer)))
	time.Sleep(time.Duration(n) * time.Second / time.Duration(rate))
	b.sent, b.left = b.sent+n, b.left-n
	return int(n), nil
}

// run returns how long the download takes, and how many connections are replaced.
func (d download) run(t *testing.T, link *Link) (took time.Duration, replaced int) {
	t.Helper()
	transfer, began := new(Transfer), time.Now()
	for at := int64(0); ; replaced++ {
		ctx, watch := Start(t.Context(), link, transfer, silence)
		resp := &http.Response{Header: http.Header{"Content-Range": {"bytes"}}}
		if d.noRanges {
			at, resp.Header = 0, nil
		}
		resp.Body = io.NopCloser(&simulatedBody{download: d, ctx: ctx, connection: replaced, left: d.size - at})
		if resp.ContentLength = d.size - at; d.noLength {
			resp.ContentLength = -1
		}
		body := watch.Answer(resp, nil)
		var err error
		for n := 0; at < d.size && err == nil; at += int64(n) {
			n, err = body.Read(buffer)
			time.Sleep(d.busy)
		}
		body.Close()
		if err == nil {
			return time.Since(began), replaced
		}
		if !errors.Is(err, ErrSlow) || replaced > 1000 {
			t.Fatalf("at byte %d, after %d replacements: %v", at, replaced, err)
		}
	}
}

func TestRule(t *testing.T) {
	for name, tc := range map[string]struct {
		download
		replaced int
		seconds  float64 // at most
	}{
		"a fast link":                {download{size: 100 * gib, speed: always(100 * mib)}, 0, 1025},
		"a modest link":              {download{size: gib, speed: always(200 * kib)}, 0, 5243},
		"1 B/s":                      {download{size: 3 * mib, speed: trickling(1, 0, 1)}, 1, 11},
		"1 KiB/s":                    {download{size: 3 * mib, speed: trickling(1, 0, kib)}, 1, 11},
		"20 KiB/s":                   {download{size: 3 * mib, speed: trickling(1, 0, 20*kib)}, 1, 11},
		"three in a row":             {download{size: 3 * mib, speed: trickling(3, 0, 1)}, 3, 71},
		"1 B/s after a fast start":   {download{size: 2 * gib, speed: trickling(1, gib, 1)}, 1, 41},
		"2 MiB/s after a fast start": {download{size: 2 * gib, speed: trickling(1, gib, 2*mib)}, 1, 41},
		"almost done":                {download{size: 15, speed: always(1)}, 0, 15},
		"a short answer":             {download{size: 500, speed: trickling(1, 0, 1), noRanges: true}, 1, 11},
		"an unknown length":          {download{size: 500, speed: trickling(1, 0, 1), noRanges: true, noLength: true}, 1, 11},
		"no ranges, 20 KiB/s":        {download{size: 3 * mib, speed: trickling(1, 256*kib, 20*kib), noRanges: true}, 1, 11},
		"no ranges, a fast start":    {download{size: 2 * gib, speed: trickling(1, gib, kib), noRanges: true}, 1, 51},
		"no ranges, near the end":    {download{size: gib + mib, speed: trickling(1, gib, 32*kib), noRanges: true}, 0, 43},
		"a slow link":                {download{size: 20 * mib, speed: always(20 * kib)}, 7, 1025},
		"a slow link without ranges": {download{size: 20 * mib, speed: always(20 * kib), noRanges: true}, 3, 1095},
		"a slow reader":              {download{size: 100 * mib, speed: always(100 * mib), busy: time.Hour}, 0, 40000},
		"a server that pauses":       {download{size: 10 * gib, speed: always(100 * mib), pauseEach: 20}, 0, 320},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				if took, replaced := tc.run(t, new(Link)); replaced != tc.replaced || took.Seconds() > tc.seconds {
					t.Errorf("%d replacements in %v, want %d in at most %v s", replaced, took, tc.replaced, tc.seconds)
				}
			})
		})
	}
}

// Whatever a link's rate is, replacements cost at most a quarter more time, and nothing if the server resumes.
func TestSlowLinksFinish(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		random := rand.New(rand.NewPCG(1, 2))
		for range 100 {
			rate, seconds := int64(1)<<random.IntN(19), 1+random.Int64N(1<<random.IntN(12))
			d := download{size: rate * seconds, speed: always(rate), noRanges: random.IntN(2) == 0}
			limit := time.Duration(seconds) * time.Second
			if d.noRanges {
				limit += limit / 4
			}
			if took, replaced := d.run(t, new(Link)); took > limit || replaced > 5+int(seconds/320) {
				t.Errorf("%d s at %d B/s, no ranges: %t: %d replacements in %v", seconds, rate, d.noRanges, replaced, took)
			}
		}
	})
}

func TestTransfersLearnFromEachOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		link := new(Link)
		slow, fast := download{size: 2 * mib, speed: always(20 * kib)}, download{size: 4 * mib, speed: always(100 * mib)}
		var counts []int
		for _, d := range []download{slow, slow, slow, slow, fast, {size: 64 * mib, speed: trickling(1, 0, mib)}} {
			_, replaced := d.run(t, link)
			counts = append(counts, replaced)
		}
		// Replacements become rare while they do not help. Beside a fast connection, 1 MiB/s is slow.
		if got := fmt.Sprint(counts); got != "[3 1 1 1 0 1]" {
			t.Errorf("replacements: %s", got)
		}
	})
}

// After ErrSlow and ErrStalled, the next request has a new connection: not an idle one, and not another stream of HTTP/2.
func TestReplacementIsANewConnection(t *testing.T) {
	for name, tc := range map[string]struct {
		http2 bool
		fault faults.Fault
		want  error
		after time.Duration
	}{
		"HTTP/1.1":        {false, faults.Fault{Rate: 1}, ErrSlow, silence / 3},
		"HTTP/2":          {true, faults.Fault{Rate: 1}, ErrSlow, silence / 3},
		"HTTP/2, silence": {true, faults.Fault{At: 1, Wait: make(chan struct{})}, ErrStalled, silence},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				if tc.fault.Wait != nil {
					tc.fault.Wait = make(chan struct{}) // of this bubble
				}
				network := faults.Serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					w.Header().Set("Number", fmt.Sprint(faults.Connection(r)))
					if r.URL.Path == "/bad" {
						w = tc.fault.Apply(w, r)
					}
					w.Write(make([]byte, 1000))
				}))
				transport := network.Transport()
				transport.Protocols = new(http.Protocols)
				transport.Protocols.SetUnencryptedHTTP2(tc.http2)
				transport.Protocols.SetHTTP1(!tc.http2)
				get := func(path string) (string, io.ReadCloser) {
					ctx, watch := Start(t.Context(), new(Link), new(Transfer), silence)
					req, _ := http.NewRequestWithContext(ctx, http.MethodGet, "http://server"+path, nil)
					resp, err := transport.RoundTrip(req)
					if err != nil {
						t.Fatal(err)
					}
					t.Cleanup(func() { resp.Body.Close() })
					return resp.Header.Get("Number"), watch.Answer(resp, transport)
				}
				_, bad := get("/bad")
				_, idle := get("/")
				io.Copy(io.Discard, idle)
				began, opened := time.Now(), network.Connections()
				if _, err := io.Copy(io.Discard, bad); !errors.Is(err, tc.want) || time.Since(began) != tc.after {
					t.Errorf("after %v: %v", time.Since(began), err)
				}
				synctest.Wait()
				if number, _ := get("/"); number != fmt.Sprint(opened+1) {
					t.Errorf("the next request uses connection %s, and %d were open", number, opened)
				}
			})
		})
	}
}

func TestLongChunkIsNoSilence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := faults.Serve(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			conn, _, _ := http.NewResponseController(w).Hijack()
			defer conn.Close()
			fmt.Fprintf(conn, "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n%x\r\n", 100*kib)
			for range 100 {
				time.Sleep(time.Second)
				conn.Write(make([]byte, kib))
			}
		}))
		ctx, watch := Start(t.Context(), new(Link), nil, silence)
		req, _ := http.NewRequestWithContext(ctx, http.MethodGet, "http://server", nil)
		resp, err := network.Transport().RoundTrip(req)
		if err != nil {
			t.Fatal(err)
		}
		body := watch.Answer(resp, nil)
		defer body.Close()
		if n, err := io.ReadFull(body, make([]byte, 100*kib)); err != nil {
			t.Errorf("%d bytes: %v", n, err)
		}
	})
}

// BenchmarkRead measures what the rule adds to each read.
func BenchmarkRead(b *testing.B) {
	_, watch := Start(b.Context(), new(Link), new(Transfer), silence)
	one := bytes.NewReader(nil)
	body := watch.Answer(&http.Response{Body: io.NopCloser(one), ContentLength: -1}, nil)
	defer body.Close()
	for b.Loop() {
		one.Reset(buffer[:1])
		body.Read(buffer[1:2])
	}
}
