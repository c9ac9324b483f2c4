package wire

import (
	"encoding/json"
	"strings"
	"testing"
)

func TestProgressOfAllReleases(t *testing.T) {
	want := ModelProgress{Name: "m", RegistryBytes: 5, InMemoryBytes: -1}
	written, err := json.Marshal(want)
	if err != nil {
		t.Fatal(err)
	}
	for _, keys := range []string{`"originBytes":5,"residentBytes":-1`, `"registryBytes":5,"inMemoryBytes":-1`} {
		var got ModelProgress
		if err := json.Unmarshal([]byte(`{"name":"m",`+keys+`}`), &got); err != nil || got != want {
			t.Errorf("%s is read as %+v, %v", keys, got, err)
		}
		for key := range strings.SplitSeq(keys, ",") {
			if !strings.Contains(string(written), key) {
				t.Errorf("%s lacks %s", written, key)
			}
		}
	}
}
