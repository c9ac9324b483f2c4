package swarm

import (
	"log/slog"
	"strings"
	"testing"
)

// Loggers that the library derives from its own also write only warnings and errors.
func TestWarnOnly(t *testing.T) {
	var out strings.Builder
	log := slog.New(warnOnly{slog.NewTextHandler(&out, nil)}).With("peer", "n1").WithGroup("torrent")
	log.Info("hidden")
	log.Warn("shown")
	if strings.Contains(out.String(), "hidden") || !strings.Contains(out.String(), "shown") {
		t.Error(out.String())
	}
}
