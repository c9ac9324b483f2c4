package daemon

import (
	"context"
	"errors"
	"log/slog"
)

// calmStop lowers the warnings and errors that a requested stop causes to the level Info. SIGTERM cancels the calls in flight,
// and libraries report each as an error, so every rollout could raise an alert on logs.
type calmStop struct {
	slog.Handler
	running context.Context // ends when the process is asked to stop
}

// Handle implements slog.Handler.
func (c calmStop) Handle(ctx context.Context, record slog.Record) error {
	if record.Level > slog.LevelInfo && c.running.Err() != nil {
		for attr := range record.Attrs {
			if err, ok := attr.Value.Any().(error); ok && c.hasCaused(err) {
				record.Level = slog.LevelInfo
			}
		}
	}
	return c.Handler.Handle(ctx, record)
}

func (c calmStop) hasCaused(err error) bool {
	return errors.Is(err, context.Canceled) || errors.Is(err, context.Cause(c.running))
}

// WithAttrs implements slog.Handler.
func (c calmStop) WithAttrs(attrs []slog.Attr) slog.Handler {
	return calmStop{c.Handler.WithAttrs(attrs), c.running}
}

// WithGroup implements slog.Handler.
func (c calmStop) WithGroup(name string) slog.Handler {
	return calmStop{c.Handler.WithGroup(name), c.running}
}
