package main

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/tracker"
	"github.com/shoal-project/shoal/tracker/wire"
)

// trackerHost is the real tracker with the virtual clock. Its handler is called without a network.
type trackerHost struct {
	handler  http.Handler
	messages int
	bytes    int64         // of all requests and replies
	cpu      time.Duration // CPU time in the handler, without TLS, sockets and garbage collection
}

// epochStart is the start of virtual time.
var epochStart = time.Unix(1_800_000_000, 0)

// clock returns the virtual time for the tracker and package swarm.
func (sim *simulation) clock() time.Time { return epochStart.Add(sim.now) }

func newTrackerHost(sim *simulation, seed uint64) (*trackerHost, error) {
	var key [32]byte
	copy(key[:], fmt.Sprint("tracker ", seed))
	s, err := tracker.New(tracker.Config{
		Logger: slog.New(slog.DiscardHandler),
		Now:    sim.clock,
		Rand:   rand.NewChaCha8(key),
		// There are many more swarms and nodes than in a real region.
		MaxSwarms: 100_000, MaxNodes: 100_000,
	})
	if err != nil {
		return nil, err
	}
	return &trackerHost{handler: s.Handler()}, nil
}

// announce sends an Announce to the tracker.
func (t *trackerHost) announce(path string, a wire.Announce) (reply wire.AnnounceReply, err error) {
	body, err := json.Marshal(a)
	if err != nil {
		return reply, err
	}
	begin := threadTime()
	answer, err := t.call(http.MethodPost, path, body)
	t.cpu += threadTime() - begin
	t.messages++
	t.bytes += int64(len(body) + len(answer))
	if err != nil {
		return reply, err
	}
	return reply, json.Unmarshal(answer, &reply)
}

// swarms returns the state of all swarms.
func (t *trackerHost) swarms() (all []wire.Swarm, err error) {
	answer, err := t.call(http.MethodGet, wire.SwarmsPath, nil)
	if err != nil {
		return nil, err
	}
	return all, json.Unmarshal(answer, &all)
}

func (t *trackerHost) call(method, path string, body []byte) ([]byte, error) {
	answer := httptest.NewRecorder()
	t.handler.ServeHTTP(answer, httptest.NewRequest(method, path, bytes.NewReader(body))) //nolint:noctx // the handler does not block
	if answer.Code != http.StatusOK {
		return nil, fmt.Errorf("tracker answers %d: %s", answer.Code, answer.Body)
	}
	return answer.Body.Bytes(), nil
}

// warmUp ends the grace period of the tracker, in which it gives few leases.
func (t *trackerHost) warmUp(sim *simulation) error {
	sim.now = -time.Minute
	_, err := t.announce(announcePath(-1), wire.Announce{Node: "long-ago", Addr: "10.255.255.254:7072", Size: 1, Left: true})
	sim.now = 0
	t.messages, t.bytes, t.cpu = 0, 0, 0
	return err
}

// threadTime returns the CPU time of the current thread. The caller has called runtime.LockOSThread.
func threadTime() time.Duration {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &ts); err != nil {
		return 0
	}
	return time.Duration(ts.Nano())
}

// announcePath returns the path for announces in the swarm of a layer.
func announcePath(number int) string {
	sum := sha256.Sum256(fmt.Append(nil, "layer ", number))
	return wire.SwarmsPath + "/" + fmt.Sprintf("%x", sum) + "-" + model.Hash(sum).String() + "/announce"
}
