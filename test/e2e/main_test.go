// Package e2e tests Shoal on real clusters, with real API servers, schedulers, kubelets and containerds. Run it with
// make e2e. It needs the programs of make tools in the folder SHOAL_TOOLS, and skips its tests without them.
//
// Each test has a world of its own. The flag -parallel says how many run at a time, at most cluster.Slots.
package e2e

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"flag"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"oras.land/oras-go/v2/registry/remote"
	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/test/cluster"
)

var (
	tools = os.Getenv("SHOAL_TOOLS")
	keep  = flag.Bool("keep", false, "keep the logs and files of a cluster whose test failed")
)

// patience is how long the tests wait for anything. It ends a test that hangs, and says nothing about speed.
const patience = 3 * time.Minute

func TestMain(m *testing.M) {
	if err := setUp(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	defer os.RemoveAll(builds.dir)
	m.Run()
}

// setUp prepares builds and turns. The queue takes over the limit of -parallel, because package testing
// counts a test that waits for its turn as running.
func setUp() error {
	flag.Parse()
	parallel := flag.Lookup("test.parallel").Value
	limit, err := strconv.Atoi(parallel.String())
	if err != nil || limit < 1 {
		return fmt.Errorf("-parallel %s: want 1 or more", parallel)
	}
	turns.admit(min(limit, cluster.Slots))
	if err := parallel.Set("1000"); err != nil {
		return err
	}
	builds.paths = map[string]string{}
	builds.dir, err = os.MkdirTemp("", "shoal-builds-*")
	return err
}

// newWorld starts an empty world. It is closed when the test ends.
func newWorld(t testing.TB) *cluster.World {
	t.Helper()
	if tools == "" {
		t.Skip("SHOAL_TOOLS is not set: run make e2e")
	}
	dir, err := os.MkdirTemp("", "shoal-e2e-*") //nolint:usetesting // it has to outlive a test that failed
	if err != nil {
		t.Fatal(err)
	}
	w, err := startInFreeSlot(within(t), cluster.Config{
		Tools: tools, Dir: filepath.Join(dir, "world"), Log: t.Logf,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() && *keep {
			t.Logf("what it was is kept: %s", dir)
			if out, err := exec.Command("cp", "-r", filepath.Join(dir, "world"), filepath.Join(dir, "kept")).CombinedOutput(); err != nil {
				t.Logf("%v: %s", err, out)
			}
		} else {
			defer os.RemoveAll(dir)
		}
		if err := w.Close(); err != nil {
			t.Error(err)
		}
	})
	return w
}

// within bounds what a test waits for.
func within(t testing.TB) context.Context { return wait.Within(t, patience) }

func addCluster(t testing.TB, w *cluster.World, name string, nodes int) (*cluster.Cluster, kubernetes.Interface) {
	t.Helper()
	c, err := w.AddCluster(t.Context(), name, nodes)
	if err != nil {
		t.Fatal(err)
	}
	client, err := c.Client()
	if err != nil {
		t.Fatal(err)
	}
	return c, client
}

// repository returns a client for a repository of the registry. name may end with a tag.
func repository(t testing.TB, r *cluster.Registry, name, user, password string) *remote.Repository {
	t.Helper()
	repo, err := remote.NewRepository(r.Host + "/" + name)
	if err != nil {
		t.Fatal(err)
	}
	client := &auth.Client{Client: http.DefaultClient}
	if user != "" {
		client.Credential = auth.StaticCredential(r.Host, auth.Credential{Username: user, Password: password})
	}
	repo.Client, repo.PlainHTTP = client, r.CAFile == ""
	if r.CAFile == "" {
		return repo
	}
	ca, err := os.ReadFile(r.CAFile)
	if err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(ca) {
		t.Fatalf("no certificate in %s", r.CAFile)
	}
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}
	t.Cleanup(transport.CloseIdleConnections)
	client.Client = &http.Client{Transport: transport}
	return repo
}

// pushApp pushes an image that runs a program, and returns its reference.
func pushApp(t *testing.T, r *cluster.Registry, name, file string) string {
	t.Helper()
	repo := repository(t, r, "test/"+name+":1", "", "")
	im := cluster.Image{Entrypoint: []string{"/" + name}, Layers: []cluster.Files{{name: file}}}
	if _, _, err := im.Push(within(t), repo); err != nil {
		t.Fatal(err)
	}
	return repo.Reference.String()
}

// run creates a Pod. It waits until the first container is ready or, with toEnd, has ended.
func run(t testing.TB, client kubernetes.Interface, pod *corev1.Pod, toEnd bool) *corev1.Pod {
	t.Helper()
	create(t, client, pod)
	return awaitPod(t, client, pod, toEnd)
}

func create(t testing.TB, client kubernetes.Interface, pod *corev1.Pod) {
	t.Helper()
	if _, err := client.CoreV1().Pods(pod.Namespace).Create(within(t), pod, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
}

// awaitPod is like run, for a Pod that exists.
func awaitPod(t testing.TB, client kubernetes.Interface, pod *corev1.Pod, toEnd bool) *corev1.Pod {
	t.Helper()
	ctx := within(t)
	pods := client.CoreV1().Pods(pod.Namespace)
	var now *corev1.Pod
	err := wait.PollEvery(ctx, 100*time.Millisecond, func(ctx context.Context) error {
		var err error
		if now, err = pods.Get(ctx, pod.Name, metav1.GetOptions{}); err != nil {
			return wait.Final(err)
		}
		ended := now.Status.Phase == corev1.PodFailed || now.Status.Phase == corev1.PodSucceeded
		if ended || !toEnd && ready(now) {
			return nil
		}
		return fmt.Errorf("it is %s", now.Status.Phase)
	})
	if err != nil {
		t.Fatalf("Pod %s: %v\n%s", pod.Name, err, describe(client, pod))
	}
	return now
}

// until tries until there is no error. Many tries start kubectl, so a shorter pause would keep a CPU busy.
func until(ctx context.Context, try func(context.Context) error) error {
	return wait.PollEvery(ctx, 500*time.Millisecond, try)
}

func ready(pod *corev1.Pod) bool {
	for _, c := range pod.Status.Conditions {
		if c.Type == corev1.PodReady {
			return c.Status == corev1.ConditionTrue
		}
	}
	return false
}

// describe says what the cluster says of a Pod.
func describe(client kubernetes.Interface, pod *corev1.Pod) string {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	text := ""
	if now, err := client.CoreV1().Pods(pod.Namespace).Get(ctx, pod.Name, metav1.GetOptions{}); err == nil {
		text = fmt.Sprintf("phase %s %s; containers %+v\n", now.Status.Phase, now.Status.Message, now.Status.ContainerStatuses)
	}
	if raw, err := client.CoreV1().Pods(pod.Namespace).GetLogs(pod.Name, &corev1.PodLogOptions{}).DoRaw(ctx); err == nil {
		text += fmt.Sprintf("it wrote: %s\n", raw)
	}
	events, err := client.CoreV1().Events(pod.Namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return text + err.Error()
	}
	for _, e := range events.Items {
		text += fmt.Sprintf("%s %s %s: %s\n", e.LastTimestamp.Format(time.TimeOnly), e.InvolvedObject.Name, e.Reason, e.Message)
	}
	return text
}

// logs returns what the Pod's container wrote.
func logs(t testing.TB, client kubernetes.Interface, pod *corev1.Pod) string {
	t.Helper()
	raw, err := client.CoreV1().Pods(pod.Namespace).GetLogs(pod.Name, &corev1.PodLogOptions{}).DoRaw(within(t))
	if err != nil {
		t.Fatal(err)
	}
	return string(raw)
}
