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

// watch opens all folders in dir, and reads them only after a pause, so that they are removed and replaced in between.
// At each change, it prints the time and NAME=SUM of each folder.
func watch(dir string) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	for last := "nothing"; ctx.Err() == nil; {
		entries, err := os.ReadDir(dir)
		if err != nil {
			return err
		}
		listed := time.Now()
		var folders []*os.Root
		for _, e := range entries {
			if !e.IsDir() { // the link latest
				continue
			}
			if folder, err := os.OpenRoot(filepath.Join(dir, e.Name())); err == nil {
				folders = append(folders, folder)
			} else if !errors.Is(err, fs.ErrNotExist) {
				return err
			}
		}
		time.Sleep(20 * time.Millisecond)
		var seen strings.Builder
		for _, folder := range folders {
			sum, err := sumOfWhole(folder.FS())
			if err = errors.Join(err, folder.Close()); err != nil {
				return fmt.Errorf("%s is not whole: %w", folder.Name(), err)
			}
			fmt.Fprintf(&seen, " %s=%.8s", filepath.Base(folder.Name()), sum)
		}
		if seen.String() != last {
			last = seen.String()
			fmt.Println(listed.Format(time.RFC3339Nano) + last)
		}
	}
	return nil
}

// sumOfWhole returns the sha256 of an adapter's weights, if its configuration has the same.
func sumOfWhole(adapter fs.FS) (string, error) {
	config, errConfig := fs.ReadFile(adapter, "adapter_config.json")
	weights, err := fs.ReadFile(adapter, "adapter_model.safetensors")
	sum := fmt.Sprintf("%x", sha256.Sum256(weights))
	if !strings.Contains(string(config), sum) {
		return "", errors.Join(errors.New("its files do not belong together"), errConfig, err)
	}
	return sum, nil
}
