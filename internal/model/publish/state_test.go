package publish_test

import (
	"bytes"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/source/folder"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// warningLog returns a logger, and a function that checks that it has got one warning with want.
func warningLog(t *testing.T) (log *slog.Logger, checkOne func(want string)) {
	var text bytes.Buffer
	log = slog.New(slog.NewTextHandler(&text, &slog.HandlerOptions{Level: slog.LevelWarn}))
	return log, func(want string) {
		t.Helper()
		if strings.Count(text.String(), "\n") != 1 || !strings.Contains(text.String(), want) {
			t.Errorf("warnings %q, want one with %q", text.String(), want)
		}
		text.Reset()
	}
}

func threeLayers() map[string][]byte {
	return map[string][]byte{"a/w.bin": bytesOf(1, 9<<20), "b/w.bin": bytesOf(2, 100), "config.json": []byte("{}")}
}

func TestPackWithoutSavedProgress(t *testing.T) {
	t.Parallel()
	for name, fromStart := range map[string]bool{"from the start": true, "during the upload": false} {
		t.Run(name, func(t *testing.T) {
			state := filepath.Join(t.TempDir(), "state")
			block := sync.OnceFunc(func() { // not even root can write below a file
				os.RemoveAll(state)
				if err := os.WriteFile(state, nil, 0o644); err != nil {
					t.Error(err)
				}
			})
			if fromStart {
				block()
			}
			log, checkOne := warningLog(t)
			tree, repo := threeLayers(), newRegistry(t).open("m")
			dir, err := folder.Open(writeTree(t, tree), folder.Config{StateDir: state, Log: log})
			if err != nil {
				t.Fatal(err)
			}
			_, err = publish.Pack(wait.Context(t), publish.PackConfig{
				Source: dir, Target: repo, Tag: "v1", StateDir: state, Log: log, Parallel: 1,
				Progress: func(publish.Progress) { block() },
			})
			if err != nil {
				t.Fatal(err)
			}
			checkOne("--state")
			checkPulled(t, repo, "v1", tree)
		})
	}
}
