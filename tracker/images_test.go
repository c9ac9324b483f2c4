package tracker

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/tracker/wire"
)

func setWithImages(t *testing.T) *desiredSet {
	t.Helper()
	set, err := setOf("one", wire.Desired{
		PodImages: map[string][]string{"a": {"of-a-pod"}},
		Models: []wire.DesiredModel{{
			Name: "m", Reference: "r.test/m:1", AllNodes: true, Images: []string{"x", "y"},
			ImageLogins: map[string]wire.Login{"x": {Username: "u", Password: "hidden"}},
		}},
	})
	if err != nil {
		t.Fatal(err)
	}
	return set
}

// TestWhoSeesImages: only mirrors get logins, and only its own node hears of a Pod's image.
func TestWhoSeesImages(t *testing.T) {
	sets := []*desiredSet{setWithImages(t)}
	for _, id := range []certs.Identity{
		{Role: certs.Node, Name: "a"}, {Role: certs.Node, Name: "b"}, {Role: certs.Client}, {Role: certs.Mirror},
	} {
		reply := newView(sets, id.Name, caller{id: id, known: true}).reply("")
		raw, err := json.Marshal(reply)
		login, ofPod := strings.Contains(string(raw), "hidden"), strings.Contains(string(raw), "of-a-pod")
		if err != nil || login != (id.Role == certs.Mirror) || ofPod != (id.Name == "a") {
			t.Errorf("%v gets %s, %v", id, raw, err)
		}
	}
}

func TestCountImages(t *testing.T) {
	with := func(y wire.ImageState) wire.Progress {
		return wire.Progress{Images: []wire.ImageProgress{
			{Reference: "x", State: wire.ImageStored}, {Reference: "y", State: y},
		}}
	}
	for name, c := range map[string]struct {
		progress         wire.Progress
		age              time.Duration
		complete, failed int32
	}{
		"complete":  {with(wire.ImagePulled), 0, 1, 0},
		"silent":    {with(wire.ImagePulled), time.Minute, 0, 0},
		"fetching":  {with(wire.ImageFetching), 0, 0, 0},
		"failed":    {with(wire.ImageFailed), 0, 0, 1},
		"not begun": {wire.Progress{}, 0, 0, 0},
		"too many":  {wire.Progress{Images: make([]wire.ImageProgress, wire.MaxImages)}, 0, 0, 1},
	} {
		r := &report{Progress: c.progress, at: time.Now()}
		got := summarize(setWithImages(t), []*report{r}, r.at.Add(c.age))[0].Images
		if got.Complete != c.complete || got.Failed.Count != c.failed {
			t.Errorf("%s: %+v", name, got)
		}
	}
}
