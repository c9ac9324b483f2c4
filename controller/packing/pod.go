package packing

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/shoal-project/shoal/controller/record"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/controller/sources"
	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/publish"
)

// PodConfig configures the Pod of a packing Job.
type PodConfig struct {
	// Task is the file with the jobTask.
	Task string
	// Secrets is a folder with a subfolder for each Secret, which contains one file per key.
	Secrets string
	// State is the folder for the state of the packing. It is empty at the start.
	State string
	// Token is the file with the Pod's ServiceAccount token, which identifies the Pod to the hub.
	Token string
	// Sources returns the function that opens sources. reach is the task's Reach.
	Sources func(reach map[string]string) sources.OpenFunc
	// Log may be nil.
	Log *slog.Logger
}

// RunPod packs the model of a Job's task. Meanwhile, it reports its progress and state to the hub. The packing
// continues while the hub does not answer.
//
// A packing error is also reported to the hub, unless the hub did not answer or ctx has ended.
func RunPod(ctx context.Context, cfg PodConfig) error {
	task, to, err := readTask(cfg.Task)
	if err != nil {
		return err
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	hub := newHubClient(task, cfg)
	defer hub.client.CloseIdleConnections()
	if err := hub.restoreState(ctx); err != nil {
		return err
	}
	p := &Packer{
		Registries: registries.NewClient(mountedSecrets(cfg.Secrets), task.Reach), OpenSource: cfg.Sources(task.Reach),
		Log: cfg.Log, Uploads: publish.NewUploads(task.Uploads), CountRead: hub.countRead,
	}
	defer p.Registries.Close()
	p.Registries.Roles, p.Registries.BuiltIn = task.Roles, builtInClient(task, cfg.Token)

	packCtx, stop := context.WithCancelCause(ctx)
	var reporting sync.WaitGroup
	reporting.Go(func() { hub.sendReports(packCtx, stop) })
	result, err := p.Pack(packCtx, Task{
		Namespace: task.Namespace, Source: &task.Spec.ModelSource, To: to, StateDir: cfg.State,
		Rules: cmp.Or(task.Rules, model.Rules1), Expect: task.Expect, KeepTag: task.KeepTag, MaxBytes: task.Spec.MaxBytes,
		Meter: &hub.meter, Paused: hub.sourcePause.Note,
		annotated: &record.Record{Contents: task.Contents},
	}, hub.setProgress)
	if cause := context.Cause(packCtx); err != nil && cause != nil {
		err = cause
	}
	stop(nil)
	reporting.Wait()
	if errors.Is(err, errSuperseded) {
		return err
	}
	hub.setResult(result, err, ctx.Err() != nil)
	// The last report must be sent even if ctx has ended, but then only for finalReportTime.
	lastCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(finalReportTime, cancel) })()
	return errors.Join(err, hub.retryUntilAnswered(lastCtx, hub.sendReport))
}

// builtInClient returns how the Pod reaches the built-in registry, nil if it packs into another one.
func builtInClient(task jobTask, tokenFile string) *builtin.Client {
	if task.BuiltIn == "" {
		return nil
	}
	return &builtin.Client{
		Dial: builtin.DialTo(task.BuiltIn),
		TLS:  certs.AnonymousClient(func() ([]byte, error) { return []byte(task.Authority), nil }, certs.Registry),
		Login: func(context.Context, string) (auth.Credential, error) {
			token, err := os.ReadFile(tokenFile) // each time, because the kubelet renews it
			return auth.Credential{Username: builtin.JobUser(path.Base(task.URL), task.Attempt), Password: strings.TrimSpace(string(token))}, err
		},
	}
}

// readTask returns the task in a file, and the registry that it names.
func readTask(file string) (task jobTask, to registries.Location, err error) {
	if err := disk.ReadJSON(file, &task); err != nil {
		return task, to, fmt.Errorf("read the task: %w", err)
	}
	locations := registries.Locations(&task.Spec)
	if len(locations) != 1 {
		return task, to, fmt.Errorf("the task names %d registries, want one", len(locations))
	}
	return task, locations[0], nil
}

// mountedSecrets returns a reader for Secrets that are mounted in a folder.
func mountedSecrets(dir string) registries.SecretReader {
	return func(_ context.Context, namespace, name string) (map[string][]byte, error) {
		entries, err := os.ReadDir(filepath.Join(dir, name))
		if errors.Is(err, fs.ErrNotExist) {
			return nil, &registries.SecretError{Err: fmt.Errorf("the Secret %s of namespace %s is not mounted", name, namespace)}
		}
		data := map[string][]byte{}
		for _, e := range entries {
			if strings.HasPrefix(e.Name(), "..") { // the kubelet's folders, with which it replaces all keys at once
				continue
			}
			content, readErr := os.ReadFile(filepath.Join(dir, name, e.Name()))
			err = errors.Join(err, readErr)
			data[e.Name()] = content
		}
		if err != nil {
			return nil, fmt.Errorf("read the Secret %s: %w", name, err)
		}
		return data, nil
	}
}
