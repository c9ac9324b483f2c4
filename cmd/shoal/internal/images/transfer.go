package images

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/text/progress"
)

// transferDisplay prints to stderr while push, pull or copy runs: the progress, messages, and the reasons for retries.
type transferDisplay struct {
	display *progress.Display
	log     *slog.Logger

	mu      sync.Mutex
	waiting map[string]time.Time // end of each wait that was printed, by registry and cause
}

// startDisplay starts to show the progress. verb is what the command does, such as pushing. The caller calls end before it
// prints the result.
func startDisplay(cmd *cobra.Command, verb string) (t *transferDisplay, end func()) {
	t = &transferDisplay{display: progress.New(cmd.ErrOrStderr(), progress.Config{Verb: verb, What: "layers"}), waiting: map[string]time.Time{}}
	t.log = slog.New(&noteHandler{out: t.display})
	stopped := context.AfterFunc(cmd.Context(), func() {
		fmt.Fprintln(t.display, "stopping: run the same command again to continue (^C again: exit at once)")
	})
	return t, sync.OnceFunc(func() {
		stopped()
		t.display.Close()
	})
}

// progress shows the progress of one layer.
func (t *transferDisplay) progress(p publish.Progress) {
	t.display.Set(progress.Part{ID: p.Layer, Name: p.Name, Done: p.Done, Size: p.Size, Reused: p.Reused}, p.Total, p.Layers)
}

// retrying prints why a request to a registry will be retried. If several layers wait for the same reason, it is
// printed once.
func (t *transferDisplay) retrying(r registry.Retrying) {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	if now.Before(t.waiting[r.Registry+r.Cause]) {
		return
	}
	t.waiting[r.Registry+r.Cause] = now.Add(r.Wait)
	fmt.Fprintln(t.display, r)
}

// noteHandler writes log records for people: "warning: MESSAGE (KEY: VALUE)".
type noteHandler struct {
	out   io.Writer
	attrs []slog.Attr
}

// Enabled implements slog.Handler.
func (h *noteHandler) Enabled(_ context.Context, level slog.Level) bool {
	return level >= slog.LevelInfo
}

// Handle implements slog.Handler.
func (h *noteHandler) Handle(_ context.Context, r slog.Record) error {
	var b strings.Builder
	if r.Level >= slog.LevelWarn {
		b.WriteString("warning: ")
	}
	b.WriteString(r.Message)
	add := func(a slog.Attr) bool { fmt.Fprintf(&b, " (%s: %v)", a.Key, a.Value); return true }
	for _, a := range h.attrs {
		add(a)
	}
	r.Attrs(add)
	_, err := fmt.Fprintln(h.out, b.String())
	return err
}

// WithAttrs implements slog.Handler.
func (h *noteHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return &noteHandler{h.out, append(slices.Clip(h.attrs), attrs...)}
}

// WithGroup implements slog.Handler. No message has groups.
func (h *noteHandler) WithGroup(string) slog.Handler { return h }

// printResult prints text for people, or v as one JSON object.
func printResult(w io.Writer, asJSON bool, v any, text string) error {
	if !asJSON {
		_, err := fmt.Fprintln(w, text)
		return err
	}
	return json.NewEncoder(w).Encode(v)
}
