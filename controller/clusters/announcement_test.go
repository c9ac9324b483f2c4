package clusters

import (
	"encoding/json"
	"strings"
	"testing"
)

func TestParseAnnouncement(t *testing.T) {
	for raw, want := range map[string]string{
		`{"repository": "r.example.com:5000/ns/m", "later": 1}`: "",
		`{"repository": "m"}`:                                  "is not host/repository",
		`{"repository": "/m"}`:                                 "is not host/repository",
		`{"repository": "r.example.com/m:v1"}`:                 "is not host/repository",
		`{"repository": "` + strings.Repeat("r", 300) + `/m"}`: "is not host/repository",
		`{"repository": "r/m", "layers": [{}` + strings.Repeat(",{}", maxAnnouncedLayers) + `]}`: "the limit is 1000",
		`{"repository": "r/m"`: "unexpected end",
	} {
		if _, err := ParseAnnouncement([]byte(raw)); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%.60s: %v, want %q", raw, err, want)
		}
	}
}

// FuzzParseAnnouncement: the tracker would refuse the cluster's whole desired set for a registry without a name.
func FuzzParseAnnouncement(f *testing.F) {
	f.Add([]byte(`{"repository": "r.example.com/m", "layers": [{"digest": "sha256:00", "size": 1}], "expires": "2026-01-01T00:00:00Z"}`))
	f.Fuzz(func(t *testing.T, raw []byte) {
		a, err := ParseAnnouncement(raw)
		if err != nil {
			return
		}
		if host, _, _ := strings.Cut(a.Repository, "/"); host == "" || len(host) > 253 {
			t.Errorf("the registry is %q", host)
		}
		if again, err := json.Marshal(a); err == nil {
			if _, err := ParseAnnouncement(again); err != nil {
				t.Errorf("%s: %v", again, err)
			}
		}
	})
}
