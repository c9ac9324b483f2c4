package tracker

import (
	"bytes"
	"encoding/json"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"testing"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/tracker/internal/delta"
	"github.com/shoal-project/shoal/tracker/wire"
)

// FuzzAnnounce sends arbitrary bodies to the handler. It must answer with a valid reply or a refusal.
func FuzzAnnounce(f *testing.F) {
	for _, body := range []string{
		`{"node":"a","addr":"127.0.0.1:1","size":8388608,"have":"gAA=","open":[1,2],"stuck":[3],"doubts":["b"],"want":2,"wantImports":1}`,
		`{"node":"b","addr":"[::1]:1","zone":"z","rack":"r","size":8388608,"complete":true,"epoch":"x"}`,
		`{"node":"a","size":1,"left":true}`,
		`{"node":"a","addr":"1.2.3.4:5","size":1e99}`,
		`[`, ``, `null`,
	} {
		f.Add([]byte(body))
	}
	clock := newClock()
	s, err := New(Config{MaxSwarms: 8, MaxNodes: 8, Now: clock.Now, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		f.Fatal(err)
	}
	h := s.Handler()
	path := wire.SwarmsPath + "/" + keyOf(1, model.Hash{}).String() + "/announce"
	f.Fuzz(func(t *testing.T, body []byte) {
		clock.advance(s.cfg.Lease.Interval)
		s.expire()
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodPost, path, bytes.NewReader(body)))
		switch w.Code {
		case http.StatusOK:
		case http.StatusBadRequest, http.StatusRequestEntityTooLarge, http.StatusServiceUnavailable:
			var doc map[string]string
			if err := json.Unmarshal(w.Body.Bytes(), &doc); err != nil || doc["error"] == "" {
				t.Fatalf("refusal %q", w.Body)
			}
			return
		default:
			t.Fatalf("answer %d %s", w.Code, w.Body)
		}
		var sent wire.Announce
		var reply wire.AnnounceReply
		if err := json.Unmarshal(body, &sent); err != nil {
			t.Fatalf("accepted a body that is not an Announce: %v", err)
		}
		if err := json.Unmarshal(w.Body.Bytes(), &reply); err != nil {
			t.Fatal(err)
		}
		if len(reply.Leases) > max(sent.Want, 0)+max(sent.WantImports, 0) || len(reply.Peers) > 7 || reply.Holders < 0 || reply.Holders > 7 {
			t.Fatalf("reply %+v to %+v", reply, sent)
		}
		for _, p := range pieces(reply.Leases) {
			if p < 0 || p >= model.NumPieces(sent.Size) {
				t.Fatalf("lease %d of %d pieces", p, model.NumPieces(sent.Size))
			}
		}
	})
}

// FuzzDesired sends arbitrary desired sets and reports to the handler. An accepted set must be returned completely.
func FuzzDesired(f *testing.F) {
	for _, body := range []string{
		`{"to":"1","models":[{"add":[{"name":"m","reference":"r/m:1","list":"l","priority":3,"tier":"Memory"}]}],` +
			`"lists":{"l":[{"add":["a","b","a"]}]}}`,
		`{"to":"1","models":[{"add":[{"name":"m","reference":"r/m:1"},{"name":"m","reference":"r/m:2"}]}]}`,
		`{"to":"1","rest":{"node":"a"},"models":[{"add":[{"name":"m","reference":"r/m:1","state":"Ready","bytes":-1}]}]}`,
		`{"to":"1","models":[]}`, `{"to":"1","models":null}`, `{}`, `null`, ``, `[`,
	} {
		f.Add([]byte(body))
	}
	s, err := New(Config{Now: newClock().Now, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		f.Fatal(err)
	}
	h := s.Handler()
	ask := func(t *testing.T, method, path string, body []byte) *httptest.ResponseRecorder {
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), method, path, bytes.NewReader(body)))
		if w.Code >= http.StatusInternalServerError {
			t.Fatalf("%s %s: %d %s", method, path, w.Code, w.Body)
		}
		return w
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		ask(t, http.MethodPatch, wire.ProgressPath, body)
		ask(t, http.MethodGet, wire.ProgressPath, nil)
		if ask(t, http.MethodPatch, wire.DesiredPath, body).Code != http.StatusNoContent {
			return
		}
		var changes delta.Desired
		if err := json.Unmarshal(body, &changes); err != nil {
			t.Fatalf("accepted a body that is not a desired set: %v", err)
		}
		if changes.Base != "" {
			return // it builds on another input, as in FuzzChanges
		}
		sent, err := changes.Apply(delta.Set{})
		if err != nil {
			t.Fatalf("accepted changes that do not apply: %v", err)
		}
		var whole wire.DesiredReply
		if err := json.Unmarshal(ask(t, http.MethodGet, wire.DesiredPath, nil).Body.Bytes(), &whole); err != nil {
			t.Fatal(err)
		}
		if len(whole.Models) != len(sent.Models) {
			t.Fatalf("%d models came back as %d", len(sent.Models), len(whole.Models))
		}
		for _, m := range whole.Models {
			for _, node := range m.Nodes {
				ask(t, http.MethodGet, wire.DesiredPath+"?node="+url.QueryEscape(node), nil)
			}
		}
	})
}

// FuzzChanges sends two arbitrary bodies to each route that takes changes. The tracker must go on
// answering, and release all memory of swarms in the end.
func FuzzChanges(f *testing.F) {
	const rest = `"rest":{"node":"a","addr":"127.0.0.1:1"}`
	f.Add(`{"to":"1",`+rest+`,"models":[{"add":[{"name":"m","reference":"r","list":"l"}]}],`+
		`"lists":{"l":[{"add":["a"]}]},"blobs":[{"add":[{"key":"`+numberedKey(0).String()+`","size":1}]}]}`,
		`{"base":"1","to":"2",`+rest+`,"models":[{"keep":1}],"unused":[{"add":["x"]}],"blobs":[{"drop":1}]}`)
	f.Fuzz(func(t *testing.T, first, second string) {
		clock := newClock()
		s, err := New(Config{MaxModels: 2, Now: clock.Now, Logger: slog.New(slog.DiscardHandler)})
		must(t, err)
		h := s.Handler()
		ask := func(method, path, body string) int {
			w := httptest.NewRecorder()
			h.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), method, path, bytes.NewBufferString(body)))
			return w.Code
		}
		for _, path := range []string{wire.DesiredPath, wire.ProgressPath, wire.SwarmsPath} {
			ask(http.MethodPatch, path, first)
			ask(http.MethodPatch, path, second)
		}
		for _, path := range []string{wire.DesiredPath + "?node=a", wire.StatusPath + "?after=0", wire.NodesPath} {
			if code := ask(http.MethodGet, path, ""); code/100 != 2 {
				t.Errorf("%s: %d", path, code)
			}
		}
		for range 2 {
			clock.advance(keepEmptySwarm)
			s.expire()
		}
		if s.budget.total != 0 {
			t.Errorf("%d bytes stay reserved", s.budget.total)
		}
	})
}
