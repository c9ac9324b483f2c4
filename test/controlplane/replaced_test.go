package controlplane

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/testkit/faults"
	"github.com/shoal-project/shoal/internal/testkit/osstest"
	"github.com/shoal-project/shoal/internal/testkit/tier"
)

// TestReplaced: the controller's Pod is deleted when about 70 % of two models are packed. The next
// one has an empty folder, and still reads little from the source a second time.
func TestReplaced(t *testing.T) {
	tier.Long(t)
	s := newSurroundings(t)
	// The first three chunks of an upload have 8 MiB each, however slow the machine is.
	const heldAt = 24 << 20
	models := map[string]map[string][]byte{
		"one-file": filesOfMiB(34),
		"shards":   filesOfMiB(16, 36, 37),
	}
	s.failOSS(func(r *http.Request) osstest.Fault {
		var off, end int64
		if rangeOf(r, &off, &end) && end > heldAt {
			return osstest.Fault{Fault: faults.Fault{Wait: make(chan struct{})}}
		}
		return osstest.Fault{}
	})
	first := s.start()
	for name, files := range models {
		s.put(name, files)
		s.server.create(t, theSample(t, name, func(md *v1alpha1.ModelDistribution) {
			md.Spec.ModelName, md.Spec.ModelSource.OSS.Path = v1alpha1.ModelName(name), v1alpha1.Path(name)
			md.Spec.Targets.Registries = md.Spec.Targets.Registries[:1]
		}))
	}
	// The status cannot tell this: it also counts bytes that are on their way.
	await(t, func() string {
		held, done := s.layersWith(fmt.Sprintf(`"at":%d`, heldAt)), s.layersWith(`"done"`)
		if held != 3 || done != 1 {
			return fmt.Sprintf("%d layers wait for the source, and %d are complete", held, done)
		}
		return ""
	})
	first.end(syscall.SIGTERM)

	s.failOSS(nil)
	s.dir = t.TempDir()
	second := s.start()
	for name, files := range models {
		s.server.until(t, name, "Synced", isTrue(v1alpha1.ConditionSynced))
		s.holds(hangzhou, "qwen/"+name, "v1", files)
		var size int
		for _, content := range files {
			size += len(content)
		}
		copies := float64(s.read(name, files)) / float64(size)
		t.Logf("%s: the source has sent %.2f copies", name, copies)
		if copies > 1.15 {
			t.Errorf("%s: want at most 1.15 copies", name)
		}
	}
	second.end(syscall.SIGTERM)
	if left := s.server.get(t, "configmaps", "-A", "-l", "shoal.dev/progress", "-o", "name"); left != "" {
		t.Errorf("the progress of packed models is still there:\n%s", left)
	}
}

// filesOfMiB returns files with these sizes.
func filesOfMiB(sizes ...int) map[string][]byte {
	files := map[string][]byte{}
	for _, size := range sizes {
		content := make([]byte, size<<20)
		_, _ = rand.NewChaCha8([32]byte{byte(size)}).Read(content) // never fails
		files[fmt.Sprintf("weights-%d.bin", size)] = content
	}
	return files
}

// layersWith counts the layers whose saved progress in the controller's folder contains text.
func (s *surroundings) layersWith(text string) (n int) {
	names, _ := filepath.Glob(filepath.Join(s.dir, "packs", "*", "pack", "*", "*.json")) // the pattern is valid
	for _, name := range names {
		if content, err := os.ReadFile(name); err == nil && bytes.Contains(content, []byte(text)) {
			n++
		}
	}
	return n
}
