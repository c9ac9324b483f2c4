package ordinary

import (
	"encoding/json"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/model"
)

// No Kitfile leads a file out of the image.
func FuzzKitfile(f *testing.F) {
	random, parts := rand.New(rand.NewPCG(1, 2)), []string{"..", ".", "", "m", `a\..`}
	for range 50 {
		part := func() string { return parts[random.IntN(len(parts))] + "/" }
		raw, _ := json.Marshal(map[string]kitEntry{"model": {Path: part() + part() + part() + "m"}})
		f.Add(raw)
	}
	f.Fuzz(func(t *testing.T, raw []byte) {
		image := Image{Layers: []Layer{{MediaType: kitType + "model.v1.tar"}}}
		if image.applyKitfile(raw) != nil {
			return
		}
		if err := model.CheckPath(image.Layers[0].PathInImage("m")); err != nil {
			t.Error(err)
		}
	})
}

func FuzzDetectEncoding(f *testing.F) {
	for window := 0; window < 256; window += 7 {
		f.Add([]byte{0x28, 0xb5, 0x2f, 0xfd, 0, byte(window), 1, 0, 0})
	}
	f.Add([]byte("\xfd7zXZ\x00"))
	f.Fuzz(func(t *testing.T, head []byte) {
		e, window, err := DetectEncoding(head, Tar)
		if window < 0 || window > maxWindow || e == Raw || err != nil && !strings.Contains(err.Error(), "compress it") {
			t.Errorf("%s with a window of %d: %v", e, window, err)
		}
	})
}
