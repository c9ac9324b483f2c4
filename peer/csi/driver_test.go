package csi

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/shoal-project/shoal/internal/source/modelhub/clientcache"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// fake is a Node with its Mounts.
type fake struct {
	refusal error         // of RequestVolume
	fixedAt time.Time     // when the refusal ends; zero means never
	takes   time.Duration // from the first RequestVolume until the model is available

	mu      sync.Mutex
	volumes map[string]Volume
	since   map[string]time.Time
	mounted map[string]string
}

func (f *fake) RequestVolume(_ context.Context, v Volume) (bool, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	_, known := f.volumes[v.Target]
	if !known {
		f.volumes[v.Target], f.since[v.Target] = v, time.Now()
	}
	if !f.fixedAt.IsZero() && !time.Now().Before(f.fixedAt) {
		return !known, nil
	}
	return !known, f.refusal
}

func (f *fake) AwaitVolume(ctx context.Context, target string) (string, error) {
	f.mu.Lock()
	left := time.Until(f.since[target].Add(f.takes))
	f.mu.Unlock()
	select {
	case <-time.After(left):
		return "/models/m", nil
	case <-ctx.Done():
		return "", ctx.Err()
	}
}

func (f *fake) VolumeProgress(target string) Progress {
	f.mu.Lock()
	defer f.mu.Unlock()
	return Progress{Bytes: 1 << 30 * int64(time.Since(f.since[target])/time.Second), Total: 1 << 30 * int64(f.takes/time.Second)}
}

func (f *fake) ReleaseVolume(target string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.volumes, target)
	return nil
}

func (f *fake) RestoreVolumes(map[string]string) error { return nil }
func (f *fake) NoteAnswer(Volume, error)               {}
func (f *fake) Selections() ([]string, error)          { return nil, nil }

func (f *fake) MakeCache(_ context.Context, dir, _ string, _ clientcache.Cache) (string, error) {
	return dir + ".cache", nil
}

func (f *fake) Mount(dir, target string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.mounted[target] != "" {
		return errors.New("the volume is mounted twice")
	}
	f.mounted[target] = dir
	return nil
}

func (f *fake) Unmount(target string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.mounted, target)
	return nil
}

func (f *fake) List() (map[string]string, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return maps.Clone(f.mounted), nil
}

func newFake(t *testing.T) (*fake, *Driver) {
	t.Helper()
	f := &fake{volumes: map[string]Volume{}, since: map[string]time.Time{}, mounted: map[string]string{}}
	d, err := New(Config{KubeletDir: t.TempDir(), NodeName: "n1", Node: f, Mounts: f})
	if err != nil {
		t.Fatal(err)
	}
	return f, d
}

// requestFor returns the kubelet's request for a claim of the model m.
func requestFor(d *Driver) *csi.NodePublishVolumeRequest {
	return &csi.NodePublishVolumeRequest{
		VolumeId: "v", TargetPath: filepath.Join(d.cfg.KubeletDir, "mount"),
		VolumeCapability: &csi.VolumeCapability{AccessType: &csi.VolumeCapability_Mount{}},
		VolumeContext:    map[string]string{"model": "m", "image": "reg.example.com/m:1"},
	}
}

// TestWaits: how long the kubelet's calls wait for a model, and what the Pod's events say meanwhile.
func TestWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, d := newFake(t)
		f.takes = 3 * time.Minute
		began := time.Now()
		for _, want := range []struct {
			after   time.Duration
			message string
		}{
			{118 * time.Second, "m is on its way to this node: 65 %, 1 GiB/s, 62 s left"},
			{180 * time.Second, ""},
		} {
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute) // like the kubelet
			_, err := d.NodePublishVolume(ctx, requestFor(d))
			cancel()
			if got := time.Since(began); got != want.after {
				t.Errorf("answered after %v, want %v", got, want.after)
			}
			switch {
			case want.message == "" && err != nil, want.message != "" && (status.Code(err) != codes.Unavailable || status.Convert(err).Message() != want.message):
				t.Errorf("%v, want %q", err, want.message)
			}
		}
		if f.mounted[filepath.Join(d.root, "mount")] != "/models/m" {
			t.Errorf("mounted: %v", f.mounted)
		}
		if _, err := d.NodePublishVolume(t.Context(), requestFor(d)); err != nil {
			t.Errorf("the same call again: %v", err)
		}
	})
}

// TestUnpublishEndsTheWait: a call that waits for a model ends when its Pod is deleted.
func TestUnpublishEndsTheWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, d := newFake(t)
		f.takes = time.Hour
		ended := make(chan error)
		go func() {
			_, err := d.NodePublishVolume(t.Context(), requestFor(d))
			ended <- err
		}()
		synctest.Wait()
		done := make(chan error)
		go func() {
			_, err := d.NodeUnpublishVolume(t.Context(), &csi.NodeUnpublishVolumeRequest{VolumeId: "v", TargetPath: requestFor(d).TargetPath})
			done <- err
		}()
		if err := <-ended; status.Code(err) != codes.Aborted {
			t.Errorf("the call that waited: %v", err)
		}
		if err := <-done; err != nil {
			t.Error(err)
		}
		if len(f.volumes) > 0 || len(f.mounted) > 0 {
			t.Errorf("left: %v, %v", f.volumes, f.mounted)
		}
	})
}

// TestRefusal: an error that a person has to correct is answered at once, and the volume is released.
func TestRefusal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, d := newFake(t)
		f.refusal = errors.New("this cluster has no model m")
		began := time.Now()
		_, err := d.NodePublishVolume(t.Context(), requestFor(d))
		if status.Code(err) != codes.FailedPrecondition || status.Convert(err).Message() != f.refusal.Error() || time.Since(began) > 0 {
			t.Errorf("%v after %v", err, time.Since(began))
		}
		if len(f.volumes) > 0 {
			t.Errorf("left: %v", f.volumes)
		}
	})
}

func TestParseVolume(t *testing.T) {
	secret := func(host string) map[string]string {
		return map[string]string{secretKey: fmt.Sprintf(`{"auths": {%q: {"username": "u", "password": "p"}}}`, host)}
	}
	for _, c := range []struct {
		name       string
		attributes string // key=value, separated by spaces
		secrets    map[string]string
		target     string
		want       Volume
		err        string
	}{
		{"claim", "model=m image=reg/m:1", nil, "", Volume{Model: "m", Image: "reg/m:1"}, ""},
		{"claim of release 0.0.1", "replica=m", nil, "", Volume{Model: "m"}, ""},
		{"claim with a Secret", "model=m image=reg/m:1", secret("reg"), "", Volume{Model: "m", Image: "reg/m:1"}, ""},
		{"inline", "image=reg/m:1 csi.storage.k8s.io/ephemeral=true", nil, "", Volume{Image: "reg/m:1"}, ""},
		{"inline with a Secret", "image=reg/m:1 csi.storage.k8s.io/ephemeral=true", secret("reg"), "", Volume{Image: "reg/m:1", Username: "u", Password: "p"}, ""},
		{"as a cache", "model=m huggingFaceName=Qwen/Qwen2.5-7B", nil, "", Volume{Model: "m", HuggingFaceName: "Qwen/Qwen2.5-7B"}, ""},
		{"a name that leads out", "model=m huggingFaceName=../../etc", nil, "", Volume{}, "write OWNER/NAME"},
		{"a name of another model's folder", "model=m huggingFaceName=a--b", nil, "", Volume{}, "write OWNER/NAME"},
		{"with a revision", "model=m modelScopeName=o/m revision=refs/pr/1", nil, "", Volume{Model: "m", ModelScopeName: "o/m", Revision: "refs/pr/1"}, ""},
		{"a revision that leads out", "model=m modelScopeName=o/m revision=a/../../b", nil, "", Volume{}, "volumeAttributes.revision"},
		{"half a commit", "model=m huggingFaceName=o/m commit=abc", nil, "", Volume{}, "all 40 hex digits"},
		{"a wrong name for ModelScope", "model=m modelScopeName=/o", nil, "", Volume{}, "volumeAttributes.modelScopeName"},
		{"no model", "image=reg/m:1", nil, "", Volume{}, "no volumeAttributes.model"},
		{"inline model", "model=m image=reg/m:1 csi.storage.k8s.io/ephemeral=true", nil, "", Volume{}, "use its PersistentVolumeClaim"},
		{"inline without an image", "csi.storage.k8s.io/ephemeral=true", nil, "", Volume{}, "no volumeAttributes.image"},
		{"inline nonsense", "image=m csi.storage.k8s.io/ephemeral=true", nil, "", Volume{}, "use HOST/REPOSITORY:TAG"},
		{"Secret of another registry", "image=reg/m:1 csi.storage.k8s.io/ephemeral=true", secret("other"), "", Volume{}, "no user and password for reg"},
		{"Secret of another type", "image=reg/m:1 csi.storage.k8s.io/ephemeral=true", map[string]string{"password": "p"}, "", Volume{}, "kubectl create secret docker-registry"},
		{"damaged Secret", "image=reg/m:1 csi.storage.k8s.io/ephemeral=true", map[string]string{secretKey: "p"}, "", Volume{}, "not of docker's configuration format"},
		{"target of others", "model=m", nil, "/etc/mount", Volume{}, "not below"},
		{"target that leads out", "model=m", nil, "out/mount", Volume{}, "not below"},
		{"relative target", "model=m", nil, "./../mount", Volume{}, "not below"},
	} {
		t.Run(c.name, func(t *testing.T) {
			_, d := newFake(t)
			if err := os.Symlink("/etc", filepath.Join(d.root, "out")); err != nil {
				t.Fatal(err)
			}
			req := requestFor(d)
			req.VolumeContext, req.Secrets = map[string]string{}, c.secrets
			for a := range strings.FieldsSeq(c.attributes) {
				key, value, _ := strings.Cut(a, "=")
				req.VolumeContext[key] = value
			}
			c.want.Target = req.TargetPath
			if c.target != "" {
				req.TargetPath = c.target
				if !strings.HasPrefix(c.target, "/") && !strings.HasPrefix(c.target, ".") {
					req.TargetPath = filepath.Join(d.root, c.target)
				}
			}
			got, err := d.parseVolume(t.Context(), req)
			if c.err != "" {
				if err == nil || !strings.Contains(err.Error(), c.err) {
					t.Errorf("%v, want %q in it", err, c.err)
				}
				return
			}
			got.Pod = ""
			if err != nil || got != c.want {
				t.Errorf("%+v, %v; want %+v", got, err, c.want)
			}
		})
	}
}

// slowNode is a Node that takes a while to notice that a call has ended.
type slowNode struct {
	*fake
	calls  atomic.Int64 // that have not returned
	called chan struct{}
}

func (s *slowNode) AwaitVolume(ctx context.Context, _ string) (string, error) {
	s.calls.Add(1)
	defer s.calls.Add(-1)
	if ctx.Err() == nil {
		close(s.called)
	}
	<-ctx.Done()
	for range 1000 {
		runtime.Gosched()
	}
	return "", ctx.Err()
}

// TestRunWaitsForCalls: no call continues after Run has returned, because the node's store is closed then.
func TestRunWaitsForCalls(t *testing.T) {
	f, d := newFake(t)
	node := &slowNode{fake: f, called: make(chan struct{})}
	d.cfg.Node = node
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- d.Run(ctx) }()
	conn, err := grpc.NewClient("unix://"+Socket(d.root), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	go func() {
		_, _ = csi.NewNodeClient(conn).NodePublishVolume(t.Context(), requestFor(d), grpc.WaitForReady(true))
	}()
	wait.Receive(t, "the driver calls the node", node.called)
	cancel()
	if err := wait.Receive(t, "the server stops", done); err != nil {
		t.Error(err)
	}
	if node.calls.Load() > 0 {
		t.Error("a call continues after Run has returned")
	}
}

// slowUnmount are Mounts that let a test act while a volume is being unmounted.
type slowUnmount struct {
	*fake
	began, goOn chan struct{}
}

func (s slowUnmount) Unmount(target string) error {
	close(s.began)
	<-s.goOn
	return s.fake.Unmount(target)
}

// TestLastCallIsAnswered: a driver that ends during an unmount still answers the kubelet.
func TestLastCallIsAnswered(t *testing.T) {
	f, d := newFake(t)
	slow := slowUnmount{f, make(chan struct{}), make(chan struct{})}
	d.cfg.Mounts = slow
	ctx, end := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- d.Run(ctx) }()
	connection, err := grpc.NewClient("unix://"+Socket(d.root), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer connection.Close()
	answered := make(chan error, 1)
	go func() {
		_, err := csi.NewNodeClient(connection).NodeUnpublishVolume(t.Context(), &csi.NodeUnpublishVolumeRequest{VolumeId: "v", TargetPath: requestFor(d).TargetPath}, grpc.WaitForReady(true))
		answered <- err
	}()
	wait.Receive(t, "the unmount begins", slow.began)
	end()
	close(slow.goOn)
	if err := wait.Receive(t, "the call returns", answered); err != nil {
		t.Error(err)
	}
	if err := wait.Receive(t, "the server stops", ended); err != nil {
		t.Error(err)
	}
}

// TestRegistryFolderIsRefused: only the registry's own Pod gets the writable volume.
func TestRegistryFolderIsRefused(t *testing.T) {
	for name, c := range map[string]struct {
		attributes map[string]string
		want       codes.Code
	}{
		"another namespace": {map[string]string{attributeNamespace: "b", attributePod: "shoal-registry-0"}, codes.PermissionDenied},
		"no Pod":            {nil, codes.PermissionDenied},
		"an inline volume": {
			map[string]string{attributeNamespace: "shoal-system", attributePod: "shoal-registry-0", attributeEphemeral: "true"}, codes.InvalidArgument,
		},
	} {
		_, d := newFake(t)
		d.cfg.Registry = &RegistryFolder{Dir: filepath.Join(t.TempDir(), "registry"), Pod: "shoal-system/shoal-registry-0"}
		request := requestFor(d)
		request.VolumeId, request.VolumeContext = "shoal-registry", c.attributes
		_, err := d.NodePublishVolume(t.Context(), request)
		if _, statErr := os.Stat(d.cfg.Registry.Dir); status.Code(err) != c.want || statErr == nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}
