package certs

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
)

func encode(t testing.TB, s NodeSettings) []byte {
	t.Helper()
	raw, err := json.Marshal(s)
	if err != nil {
		t.Fatal(err)
	}
	return raw
}

func settings(zone string, key byte) *NodeSettings {
	return &NodeSettings{Zone: zone, GossipKeys: [][]byte{bytes.Repeat([]byte{key}, keyLength)}, RefreshSeconds: 1800}
}

func TestFollower(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var answer atomic.Pointer[NodeSettings]
		var authority, requests, changes atomic.Int32
		f := &SettingsFollower{
			Dir: filepath.Join(t.TempDir(), "certs"), Log: slog.New(slog.DiscardHandler),
			Authorities: func() ([]byte, error) { return []byte{byte(authority.Load())}, nil },
			Request: func(context.Context) ([]byte, error) {
				requests.Add(1)
				if s := answer.Load(); s != nil {
					return encode(t, *s), nil
				}
				return nil, errors.New("404 Not Found")
			},
		}
		f.Load()
		afterRestart := func() NodeSettings {
			restarted := &SettingsFollower{Dir: f.Dir, Log: f.Log}
			restarted.Load()
			return restarted.Current()
		}
		go f.Run(t.Context(), func() {
			changes.Add(1)
			if diff := cmp.Diff(f.Current(), afterRestart()); diff != "" {
				t.Errorf("a peer that is killed as it begins to use new settings loses them: %s", diff)
			}
		})
		expect := func(when string, after time.Duration, want *NodeSettings) {
			t.Helper()
			time.Sleep(after)
			synctest.Wait()
			if diff := cmp.Diff(*want, f.Current()) + cmp.Diff(*want, afterRestart()); diff != "" {
				t.Fatalf("%s: %s", when, diff)
			}
		}
		expect("with a controller of an earlier release", time.Hour, &NodeSettings{})
		answer.Store(settings("", 1))
		expect("after its upgrade", time.Minute, answer.Load())
		answer.Store(settings("a", 1))
		expect("when a new node gets its label", 3*time.Minute, answer.Load())
		requests.Store(0)
		expect("while nothing changes", 24*time.Hour, answer.Load())
		if n := requests.Load(); n < 32 || n > 100 {
			t.Errorf("%d requests in a day, want about 48", n)
		}
		answer.Store(settings("a", 2))
		authority.Add(1)
		expect("when the authority is replaced", settingsEvery, answer.Load())
		answer.Store(nil)
		expect("while the controller is down", 48*time.Hour, settings("a", 2))
		if n := changes.Load(); n != 3 {
			t.Errorf("%d changes were reported, want 3", n)
		}
		if info, err := os.Stat(filepath.Join(f.Dir, File)); err != nil || info.Mode().Perm() != 0o600 {
			t.Errorf("the file with the keys: %v, %v", info, err)
		}
	})
}

// checkParse: whatever Parse accepts has usable keys, and means the same when it is written and read again.
func checkParse(t *testing.T, raw []byte) {
	s, err := ParseNodeSettings(raw)
	if err != nil {
		return
	}
	again, err := ParseNodeSettings(encode(t, s))
	if err != nil || len(s.GossipKeys[0]) != keyLength || !cmp.Equal(s, again) {
		t.Errorf("%q is read as %+v, and then as %+v, %v", raw, s, again, err)
	}
}

func TestParse(t *testing.T) {
	for _, raw := range []string{"", "{}", "null", "<html>", `{"gossipKeys":["c2hvcnQ="]}`} {
		if s, err := ParseNodeSettings([]byte(raw)); err == nil {
			t.Errorf("%q is read as %+v", raw, s)
		}
	}
	random := rand.New(rand.NewPCG(1, 2))
	for range 2000 {
		raw := encode(t, *settings("zone", 7))
		raw[random.IntN(len(raw))] = byte(random.IntN(256))
		checkParse(t, raw)
	}
}

func FuzzParse(f *testing.F) {
	f.Add(encode(f, *settings("zone", 7)))
	f.Fuzz(checkParse)
}
