package gossip

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/text/userinput"
)

// keyFileEvery is how often FollowKeyFile checks whether the file has changed.
const keyFileEvery = 5 * time.Second

// ReadKeyFile returns the keys of a file that ParseKeys can read.
func ReadKeyFile(path string) ([][]byte, error) {
	text, err := userinput.ReadFile(path, userinput.MaxSettings)
	if err != nil {
		return nil, err
	}
	keys, err := ParseKeys(string(text))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return keys, nil
}

// FollowKeyFile reloads the keys when their file changes, until ctx ends. If the new file is invalid, the old keys stay
// in use.
func (g *Gossip) FollowKeyFile(ctx context.Context, path string) error {
	var last time.Time
	if info, err := os.Stat(path); err == nil {
		last = info.ModTime()
	}
	for range concurrent.Ticks(ctx, keyFileEvery, nil) {
		info, err := os.Stat(path)
		if err != nil || info.ModTime().Equal(last) {
			continue // the file does not exist for a moment while it is replaced
		}
		last = info.ModTime()
		keys, err := ReadKeyFile(path)
		if err == nil {
			err = g.SetKeys(keys)
		}
		if err != nil {
			g.log.ErrorContext(ctx, "the old gossip keys stay in use", "error", err)
			continue
		}
		g.log.InfoContext(ctx, "the gossip keys are replaced", "keys", len(keys))
	}
	return nil
}
