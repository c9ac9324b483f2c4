//go:build linux

package components

import (
	"testing"
	"time"

	"github.com/shoal-project/shoal/cmd/shoal/internal/daemon"
)

// The initial size counts only with auto, which never changes a volume.
func TestInitialRegistrySize(t *testing.T) {
	for size, want := range map[string]string{"auto": "2Ti", "5Gi": "5Gi"} {
		f := builtInFlags{address: "https://registry.example:7077", size: size, initialSize: "2Ti", patience: time.Minute}
		cfg, err := f.config(&daemon.Daemon{Listen: ":0"})
		if err != nil || cfg.Size.String() != want || cfg.AutoSize != (size == "auto") {
			t.Errorf("%s: %+v, %v", size, cfg, err)
		}
	}
}
