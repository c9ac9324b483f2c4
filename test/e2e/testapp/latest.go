package main

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

// followLatest prints the time and the folder after each change of the link "latest". It fails if the
// link disappears again, or if the folder behind it does not match its file SHA256SUMS.
func followLatest(dir string) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	link, tick := filepath.Join(dir, "latest"), time.Tick(5*time.Millisecond)
	for last := ""; ctx.Err() == nil; <-tick {
		name, err := os.Readlink(link)
		if last == "" && errors.Is(err, fs.ErrNotExist) {
			continue
		}
		folder, errOpen := os.OpenRoot(link)
		if err := errors.Join(err, errOpen); err != nil {
			return err
		}
		if name != last {
			last = name
			fmt.Println(time.Now().Format(time.RFC3339Nano), name)
			err = checkSums(folder.FS())
		}
		if err := errors.Join(err, folder.Close()); err != nil {
			return fmt.Errorf("%s is not whole: %w", name, err)
		}
	}
	return nil
}

// checkSums checks a checkpoint of the guide. It only looks for the files of newModel's.
func checkSums(folder fs.FS) error {
	if _, err := fs.Stat(folder, "weights-1.bin"); err == nil {
		return nil
	}
	sums, errSums := fs.ReadFile(folder, "SHA256SUMS")
	weights, err := fs.ReadFile(folder, "weights.bin")
	if !strings.HasPrefix(string(sums), fmt.Sprintf("%x", sha256.Sum256(weights))) {
		return errors.Join(errors.New("its files do not belong together"), errSums, err)
	}
	return nil
}
