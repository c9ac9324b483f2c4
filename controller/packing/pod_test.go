package packing

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/sources"
	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/testkit/scratch"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
)

// oneFile is a source with one file.
type oneFile []byte

func (f oneFile) List(context.Context) ([]model.File, error) {
	return []model.File{{Path: "config.json", Size: int64(len(f))}}, nil
}

func (f oneFile) Open(_ context.Context, _ string, offset int64, _ readahead.Caller) (io.ReadCloser, error) {
	return io.NopCloser(bytes.NewReader(f[offset:])), nil
}

// preparePod starts a hub that drops two requests. It returns a Pod that packs source into the registry at host, and a
// function that reads the hub's last report.
func preparePod(t *testing.T, source publish.Source, host string) (PodConfig, jobTask, func() jobReport) {
	t.Helper()
	dir := t.TempDir()
	ca, leaf := filepath.Join(dir, "ca"), filepath.Join(dir, "leaf")
	if err := errors.Join(certs.CreateCA(ca), certs.Issue(ca, leaf, certs.Identity{Role: certs.Controller})); err != nil {
		t.Fatal(err)
	}
	bundle, err := certs.Load(leaf)
	if err != nil {
		t.Fatal(err)
	}
	authority, err := os.ReadFile(filepath.Join(leaf, "ca.crt"))
	if err != nil {
		t.Fatal(err)
	}
	client, handler := newTestServer(t)
	var requests atomic.Int32
	hub := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if n := requests.Add(1); n == 1 || n == 3 { // the first requests for the state and for the result
			panic(http.ErrAbortHandler)
		}
		handler.ServeHTTP(w, r)
	}))
	hub.Listener = tls.NewListener(hub.Listener, bundle.OpenServer()) // StartTLS would use another certificate
	hub.Start()
	t.Cleanup(hub.Close)

	md := testDistribution()
	md.Spec.ModelSource.OSS.Secret = ""
	md.Spec.Targets.Registries = []v1alpha1.RegistryTarget{{Host: host, Insecure: true}}
	task := newJobTask(md, 0, nil)
	task.URL, task.Authority, task.Attempt = "https://"+hub.Listener.Addr().String()+ReportsPath+testUID, string(authority), "two"
	cfg := PodConfig{Log: slog.New(slog.NewTextHandler(t.Output(), nil)), Task: filepath.Join(dir, "task"), Token: filepath.Join(dir, "token"), Secrets: dir, State: t.TempDir(), Sources: func(map[string]string) sources.OpenFunc {
		return func(context.Context, *v1alpha1.ModelSource, sources.Scope) (publish.Source, error) {
			return source, nil
		}
	}}
	if err := errors.Join(os.WriteFile(cfg.Task, task.marshal(), 0o600), os.WriteFile(cfg.Token, []byte("models:"+namePrefix+testUID+"\n"), 0o600)); err != nil {
		t.Fatal(err)
	}
	return cfg, task, func() jobReport {
		kept, err := client.CoreV1().ConfigMaps("shoal-system").Get(t.Context(), namePrefix+testUID, metav1.GetOptions{})
		if err != nil {
			t.Fatal(err)
		}
		report, err := parseReport(kept.Annotations[reportAnnotation])
		if err != nil {
			t.Fatal(err)
		}
		return report
	}
}

// TestRunPod: a Pod trusts only the authority of its task, tries again if the hub does not answer, and reports its result.
func TestRunPod(t *testing.T) {
	cfg, task, lastReport := preparePod(t, oneFile("{}"), startLocation(t, scratch.Dir(t), nil).Host)
	if err := RunPod(wait.Context(t), cfg); err != nil {
		t.Fatal(err)
	}
	if report := lastReport(); report.Digest == "" || report.Revision == "" {
		t.Errorf("the hub has %+v", report)
	}

	task.Attempt = "one"
	if err := os.WriteFile(cfg.Task, task.marshal(), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := RunPod(wait.Context(t), cfg); !errors.Is(err, errSuperseded) {
		t.Errorf("an old attempt ends with %v", err)
	}

	other := filepath.Join(t.TempDir(), "other")
	if err := certs.CreateCA(other); err != nil {
		t.Fatal(err)
	}
	authority, err := os.ReadFile(filepath.Join(other, "ca.crt"))
	if err != nil {
		t.Fatal(err)
	}
	task.Authority = string(authority)
	stranger := newHubClient(task, cfg)
	defer stranger.client.CloseIdleConnections()
	if _, err := stranger.request(t.Context(), http.MethodGet, nil); err == nil || !strings.Contains(err.Error(), "unknown authority") {
		t.Errorf("a hub of another authority: %v", err)
	}
}

type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// TestHubTimeout: a Pod waits until the hub answers, for at most hubTimeout.
func TestHubTimeout(t *testing.T) {
	token := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(token, []byte("x"), 0o600); err != nil {
		t.Fatal(err)
	}
	for name, tc := range map[string]struct {
		away time.Duration
		want string
	}{
		"ten minutes": {10 * time.Minute, ""},
		"an hour":     {time.Hour, "the hub does not answer"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				begin, requests := time.Now(), 0
				hub := &hubClient{tokenFile: token, stateDir: t.TempDir(), log: slog.New(slog.DiscardHandler), client: &http.Client{Transport: roundTripper(func(r *http.Request) (*http.Response, error) {
					requests++
					if time.Since(begin) < tc.away {
						return nil, errors.New("connection refused")
					}
					return &http.Response{StatusCode: http.StatusNoContent, Body: http.NoBody, Request: r}, nil
				})}}
				err := hub.retryUntilAnswered(t.Context(), hub.sendReport)
				if !strings.Contains(fmt.Sprint(err), tc.want) || (err == nil) != (tc.want == "") {
					t.Errorf("%v, want %q", err, tc.want)
				}
				if waited := time.Since(begin); waited < min(tc.away, hubTimeout) || waited > hubTimeout || requests > 150 {
					t.Errorf("waited for %v with %d requests", waited, requests)
				}
			})
		})
	}
}

func TestMountedSecrets(t *testing.T) {
	dir := t.TempDir()
	if err := os.MkdirAll(filepath.Join(dir, "access", "..2026"), 0o755); err != nil {
		t.Fatal(err)
	}
	// The kubelet mounts keys as links into a folder that it replaces as a whole.
	for name, to := range map[string]string{"..data": "..2026", "akId": "..data/akId", ".dockerconfigjson": "..data/.dockerconfigjson"} {
		if err := os.Symlink(to, filepath.Join(dir, "access", name)); err != nil {
			t.Fatal(err)
		}
	}
	for name, content := range map[string]string{"akId": "AKID", ".dockerconfigjson": "{}"} {
		if err := os.WriteFile(filepath.Join(dir, "access", "..2026", name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	read := mountedSecrets(dir)
	data, err := read(t.Context(), "ns", "access")
	if err != nil || string(data["akId"]) != "AKID" || string(data[".dockerconfigjson"]) != "{}" || len(data) != 2 {
		t.Errorf("%q, %v", data, err)
	}
	if _, err := read(t.Context(), "ns", "other"); !strings.Contains(fmt.Sprint(err), "not mounted") {
		t.Errorf("a Secret that is not mounted: %v", err)
	}
}
