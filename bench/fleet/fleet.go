package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes"
	toolscache "k8s.io/client-go/tools/cache"
	toolswatch "k8s.io/client-go/tools/watch"
	"sigs.k8s.io/controller-runtime/pkg/client"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/testkit/osstest"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/test/cluster"
)

const (
	namespace                     = "shoal-system"
	bucket, ossHost, registryHost = "models", "oss-cn-hangzhou.aliyuncs.com", "registry.example.com"
)

// fleet is everything around the hub.
type fleet struct {
	config
	dir     string
	hub     *apiServer
	servers []*apiServer // the real ones, with the hub's
	flags   []string     // of the hub
	// writes are those to simulated API servers.
	writes, registryWrites atomic.Int64

	fail     context.CancelCauseFunc
	running  sync.WaitGroup
	cleanups []func()
}

func (f *fleet) atEnd(cleanup func()) { f.cleanups = append(f.cleanups, cleanup) }

func (f *fleet) close() {
	f.fail(context.Canceled)
	f.running.Wait()
	for _, cleanup := range slices.Backward(f.cleanups) {
		cleanup()
	}
}

func (f *fleet) start(ctx context.Context) (err error) {
	if f.dir, err = os.MkdirTemp("", "shoal-fleet-"); err != nil {
		return err
	}
	f.atEnd(func() { _ = os.RemoveAll(f.dir) })
	if f.hub, err = f.startAPIServer(ctx); err != nil {
		return err
	}
	if f.Engine == "karmada" {
		f.flags, err = f.addKarmada()
	} else {
		err = f.addDirectMembers(ctx)
	}
	if err != nil {
		return err
	}
	oss := osstest.New(osstest.Config{Keys: map[string]osstest.Key{"id": {Secret: "secret"}}})
	for i := range f.Models {
		oss.Put(bucket, modelName(i)+"/weights.bin", osstest.Bytes([]byte(modelName(i))))
	}
	web := httptest.NewServer(oss)
	f.atEnd(web.Close)
	registry, err := registryserver.New(registryserver.Config{Dir: filepath.Join(f.dir, "registry"), Faults: func(r *http.Request) registryserver.Fault {
		if r.Method != http.MethodGet && r.Method != http.MethodHead {
			f.registryWrites.Add(1)
		}
		return registryserver.Fault{}
	}})
	if err != nil {
		return err
	}
	f.running.Go(func() { f.fail(registry.Run(ctx)) })
	f.flags = append(f.flags, "--dir", filepath.Join(f.dir, "hub"), "--kubeconfig", f.hub.control.Kubeconfig(cluster.Admin),
		"--reach", ossHost+"="+web.URL, "--reach", registryHost+"=http://"+registry.Addr().String())
	return f.hub.Create(ctx, &corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Name: "access", Namespace: metav1.NamespaceDefault}, StringData: map[string]string{"akId": "id", "akSecret": "secret"},
	})
}

// apiServer is a real API server with Shoal's CRDs.
type apiServer struct {
	client.WithWatch
	control *cluster.ControlPlane
}

func (f *fleet) startAPIServer(ctx context.Context) (*apiServer, error) {
	dir := filepath.Join(f.dir, fmt.Sprint("api-", len(f.servers)))
	control, err := cluster.StartControlPlane(ctx, f.tools, dir)
	if err != nil {
		return nil, err
	}
	f.atEnd(func() { _ = control.Stop() })
	for _, line := range []string{"create -f charts/shoal/files/crds", "wait --for=condition=Established crd --all", "create namespace " + namespace} {
		args := append(strings.Fields(line), "--kubeconfig", control.Kubeconfig(cluster.Admin), "--cache-dir", dir)
		if out, err := exec.CommandContext(ctx, filepath.Join(f.tools, "kubectl"), args...).CombinedOutput(); err != nil {
			return nil, fmt.Errorf("kubectl %s: %w: %s", line, err, out)
		}
	}
	scheme, config := runtime.NewScheme(), control.Config()
	config.QPS = -1
	c, err := client.NewWithWatch(config, client.Options{Scheme: scheme})
	s := &apiServer{WithWatch: c, control: control}
	f.servers = append(f.servers, s)
	return s, errors.Join(err, corev1.AddToScheme(scheme), v1alpha1.AddToScheme(scheme), shoalv1alpha1.AddToScheme(scheme))
}

// follow returns all later changes of a kind. It continues if a busy API server ends the watch.
func (s *apiServer) follow(ctx context.Context, list client.ObjectList) (watch.Interface, error) {
	if err := s.List(ctx, list); err != nil {
		return nil, err
	}
	return toolswatch.NewRetryWatcherWithContext(ctx, list.GetResourceVersion(), &toolscache.ListWatch{
		WatchFuncWithContext: func(ctx context.Context, o metav1.ListOptions) (watch.Interface, error) {
			return s.Watch(ctx, list, &client.ListOptions{Raw: &o})
		},
	})
}

var writeCounter = regexp.MustCompile(`(?m)^apiserver_request_total\{.*resource="(?:model\w+|secrets|events)".*verb="(?:POST|PUT|PATCH|APPLY|DELETE)".* (\d+)$`)

// allWrites returns how many requests have tried to write Shoal's objects, Secrets and Events, in all API servers.
func (f *fleet) allWrites(ctx context.Context) (int64, error) {
	sum := f.writes.Load()
	for _, s := range f.servers {
		metrics, err := kubernetes.NewForConfigOrDie(s.control.Config()).RESTClient().Get().AbsPath("/metrics").DoRaw(ctx)
		if err != nil {
			return 0, err
		}
		found := writeCounter.FindAllSubmatch(metrics, -1)
		if len(found) == 0 {
			return 0, errors.New("the metrics of an API server count no writes")
		}
		for _, counter := range found {
			n, _ := strconv.ParseInt(string(counter[1]), 10, 64) // it has only digits
			sum += n
		}
	}
	return sum, nil
}

// hubProcess is a running hub.
type hubProcess struct {
	*exec.Cmd
	ended chan struct{}
}

func (f *fleet) startHub(ctx context.Context, flags ...string) (*hubProcess, error) {
	log, err := os.Create(filepath.Join(f.dir, "hub.log"))
	if err != nil {
		return nil, err
	}
	defer log.Close()
	h := &hubProcess{Cmd: exec.CommandContext(ctx, f.shoal, slices.Concat([]string{"controller"}, f.flags, flags)...), ended: make(chan struct{})}
	h.Stderr = log
	if err := h.Start(); err != nil {
		return nil, err
	}
	f.running.Go(func() {
		defer close(h.ended)
		if err := h.Wait(); err != nil {
			text, _ := os.ReadFile(log.Name())
			f.fail(fmt.Errorf("the hub has ended: %w\n%s", err, text[max(0, len(text)-2000):]))
		}
	})
	return h, nil
}

// cpu returns the CPU time that the hub has used so far.
func (h *hubProcess) cpu() (time.Duration, error) {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", h.Process.Pid))
	if err != nil {
		return 0, err
	}
	var user, system time.Duration
	fields := strings.Fields(string(stat))
	_, err = fmt.Sscan(fields[13]+" "+fields[14], &user, &system)
	return (user + system) * 10 * time.Millisecond, err
}

var peakMemory = regexp.MustCompile(`VmHWM:\s*(\d+) kB`)

// stop ends the hub, and returns the most resident memory that it has had, in MiB.
func (h *hubProcess) stop() (float64, error) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", h.Process.Pid))
	if err = errors.Join(err, h.Process.Signal(syscall.SIGTERM)); err != nil {
		return 0, err
	}
	<-h.ended
	kib, err := strconv.ParseFloat(string(peakMemory.FindSubmatch(status)[1]), 64)
	return kib / 1024, err
}
