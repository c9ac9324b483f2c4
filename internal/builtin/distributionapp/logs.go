package distributionapp

import (
	"context"
	"io"
	"log/slog"
	"reflect"

	"github.com/sirupsen/logrus"
)

// distribution logs to stderr, unless the context has another logger. The type of the context's key is in an internal
// package of distribution. So logContext recognizes the key by the name of its type. If a new version changes that
// name, the log goes to stderr again, and registryserver.TestLogger fails.

const loggerKey = "dcontext.loggerKey"

type logContext struct {
	context.Context
	entry *logrus.Entry
}

// WithLogger returns a context with which distribution writes to log. Its requests need such a context, too.
func WithLogger(ctx context.Context, log *slog.Logger) context.Context {
	logger := &logrus.Logger{
		Out: io.Discard, Formatter: &logrus.JSONFormatter{}, Hooks: logrus.LevelHooks{},
		Level: logrus.WarnLevel, ExitFunc: func(int) {},
	}
	logger.AddHook(slogHook{log})
	return logContext{ctx, logrus.NewEntry(logger)}
}

// Value implements context.Context.
func (c logContext) Value(key any) any {
	if t := reflect.TypeOf(key); t != nil && t.Kind() == reflect.Struct && t.String() == loggerKey {
		return c.entry
	}
	return c.Context.Value(key)
}

// slogHook sends log entries to slog. All have debug level, because distribution logs every 404 as an error.
type slogHook struct{ log *slog.Logger }

// Levels implements logrus.Hook.
func (slogHook) Levels() []logrus.Level { return logrus.AllLevels }

// Fire implements logrus.Hook.
func (h slogHook) Fire(entry *logrus.Entry) error {
	ctx := entry.Context
	if ctx == nil {
		ctx = context.Background()
	}
	args := []any{slog.String("distribution", entry.Level.String())}
	for _, key := range []string{"http.request.method", "http.request.uri", "err.code", "err.detail", "http.response.status"} {
		if value, ok := entry.Data[key]; ok {
			args = append(args, slog.Any(key, value))
		}
	}
	h.log.DebugContext(ctx, entry.Message, args...)
	return nil
}
