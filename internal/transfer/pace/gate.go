package pace

import (
	"context"
	"time"
)

// Gate returns when a transfer may request a part of a file, or with the error of ctx.
type Gate func(context.Context, Part) error

// Part is some bytes of an open file.
type Part struct {
	// Opened is when the file was opened.
	Opened time.Time
	Offset int64
	Bytes  int
}

type gateKey struct{}

// WithGate lets the downloads of ctx yield to more urgent ones.
func WithGate(ctx context.Context, gate Gate) context.Context {
	return context.WithValue(ctx, gateKey{}, gate)
}

// AwaitGate calls the Gate of ctx, if it has one. No Watch may be waiting, or the pause would count as a stall.
func AwaitGate(ctx context.Context, p Part) error {
	if gate, ok := ctx.Value(gateKey{}).(Gate); ok {
		return gate(ctx, p)
	}
	return nil
}
