package fleetregistry

import (
	"strings"
	"testing"
	"time"

	"oras.land/oras-go/v2/registry"
)

func TestParsePrefix(t *testing.T) {
	for prefix, want := range map[string]string{
		"r.example.com": "r.example.com ", "r:5000/a/b/": "r:5000 a/b", "[::1]:5000/a": "[::1]:5000 a",
		"": "", "https://r/a": "", "me:password@r/a": "", "r/A": "", "r/a:v1": "", "r//": "", "r/../a": "",
		" r/a": "", "r/" + strings.Repeat("a", 65): "",
	} {
		host, path, err := ParsePrefix(prefix)
		if err == nil && host+" "+path != want || err != nil && (want != "" || strings.Contains(err.Error(), "password")) {
			t.Errorf("%q gives %q, %q and %v, want %q", prefix, host, path, err, want)
		}
	}
}

func FuzzParsePrefix(f *testing.F) {
	f.Add("registry.example.com:5000/a/b")
	f.Fuzz(func(t *testing.T, prefix string) {
		host, path, err := ParsePrefix(prefix)
		if err != nil {
			return
		}
		r := Registry{Host: host, Path: path, Cluster: "one"}
		ref, err := registry.ParseReference(host + "/" + r.FolderOf("a") + "/model")
		if err != nil || !IsReserved(ref.Repository) || !r.BelongsTo("a", ref.Registry, ref.Repository) {
			t.Errorf("%q gives %v: %v", prefix, ref, err)
		}
	})
}

func TestTurnEnds(t *testing.T) {
	now := time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)
	for until, want := range map[string]bool{
		"2030-01-01T12:01:00Z": true, "2030-01-01T13:03:00+01:00": true,
		"2030-01-01T11:59:59Z": false, "2031-01-01T12:00:00Z": false, "": false,
	} {
		if lasts(until, now) != want {
			t.Errorf("a turn until %q: want %v", until, want)
		}
	}
}
