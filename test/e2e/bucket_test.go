package e2e

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/testkit/seaweedtest"
	"github.com/shoal-project/shoal/test/cluster"
)

// realBucket is the bucket "models" of SeaweedFS, behind TLS with an authority of its own.
type realBucket struct {
	endpoint, ca string
	rclone       []string     // the command, with its login
	layerReads   atomic.Int64 // answers of more than 1 MiB
}

func (u firstUser) startBucket(t *testing.T, programs string) *realBucket {
	t.Helper()
	args, port := seaweedtest.Args(t, "key", "secret")
	weed := exec.CommandContext(t.Context(), programs+"/bin/weed", args...)
	weed.Dir = t.TempDir()
	must(t, weed.Start())
	t.Cleanup(func() { _ = weed.Wait() }) // it is killed

	direct := &url.URL{Scheme: "http", Host: "127.0.0.1:" + port}
	b := &realBucket{rclone: []string{
		programs + "/bin/rclone", "--quiet", "--s3-provider=SeaweedFS", "--s3-endpoint=" + direct.String(),
		"--s3-access-key-id=key", "--s3-secret-access-key=secret",
	}}
	u.await(func() error { return u.command(within(t), append(b.rclone, "mkdir", ":s3:models")...).Run() })

	proxy := httputil.NewSingleHostReverseProxy(direct)
	proxy.ErrorLog = log.New(io.Discard, "", 0)
	proxy.ModifyResponse = func(resp *http.Response) error {
		if resp.Request.Method == http.MethodGet && resp.ContentLength > 1<<20 {
			b.layerReads.Add(1)
		}
		return nil
	}
	public, key, err := ed25519.GenerateKey(nil)
	must(t, err)
	template := &x509.Certificate{NotAfter: time.Now().Add(time.Hour), IPAddresses: []net.IP{net.ParseIP(cluster.MachineIP)}}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, key)
	must(t, err)
	front := &httptest.Server{
		Listener: new(sample).listen(t), Config: &http.Server{Handler: proxy},
		TLS: &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}}},
	}
	front.StartTLS()
	t.Cleanup(front.Close)
	b.endpoint, b.ca = front.URL, string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
	return b
}

// awaitInBucket waits until the bucket has objects of about this size, and no multipart upload.
func (u firstUser) awaitInBucket(b *realBucket, size int64) {
	u.t.Helper()
	u.await(func() error {
		var found struct{ Bytes int64 }
		must(u.t, json.Unmarshal([]byte(u.run(append(b.rclone, "size", "--json", ":s3:models")...)), &found))
		uploads := u.run(append(b.rclone, "backend", "list-multipart-uploads", ":s3:models")...)
		if found.Bytes < size || found.Bytes > size+size/100+1024 || strings.Contains(uploads, "UploadId") {
			return fmt.Errorf("the bucket has %d bytes, want %d. Its uploads: %s", found.Bytes, size, uploads)
		}
		return nil
	})
}

// awaitRegistryOn waits until the registry is ready on one of the nodes, without a volume.
func (u firstUser) awaitRegistryOn(nodes ...*cluster.Node) (index int) {
	u.t.Helper()
	u.await(func() error {
		state := u.run("kubectl", "get", "pod", builtin.Pod, "-n", shoalNS, "--ignore-not-found",
			"--output=jsonpath={.spec.nodeName} {.status.containerStatuses[0].ready}{..claimName}")
		index = slices.IndexFunc(nodes, func(n *cluster.Node) bool { return state == n.Name+" true" })
		if index < 0 {
			return fmt.Errorf("the registry's node, readiness and claim: %s", state)
		}
		return nil
	})
	return index
}

// TestRegistryInBucket: the registry moves from a volume to a bucket, as docs/registry-bucket.md says. A damaged
// model is found and repaired. Then the registry's node freezes and is deleted, and later returns.
func TestRegistryInBucket(t *testing.T) {
	programs := os.Getenv("SHOAL_THIRDPARTY")
	if !full || programs == "" {
		t.Skip("run make e2e-full")
	}
	u := newFirstUser(t, 3)
	b := u.startBucket(t, programs)
	u.prepare()
	importReader(t, u.cluster.Nodes...)
	services, spare := u.cluster.Nodes[0], u.cluster.Nodes[1:]
	u.allowServices(services)
	u.run("kubectl", "label", "node", spare[0].Name, spare[1].Name, "registry=yes")
	u.install(map[string]any{
		"controller": onServiceNodes(), "tracker": onServiceNodes(), "mirror": onServiceNodes(),
		"certificates": map[string]any{"extraCAs": b.ca},
		"registry": map[string]any{
			"nodeSelector": map[string]string{"registry": "yes"},
			"env":          []map[string]string{{"name": "AWS_EC2_METADATA_DISABLED", "value": "true"}},
		},
	})
	const small, large = 40 << 20, 280 << 20 // the bucket copies a large layer in parts
	earlier, model := newModel("on the volume", small), newModel("in the bucket", large)
	u.run("bin/shoal", "distribute", earlier.folder(t, "earlier"), "--deletion-policy=Delete")

	setBucket := func(values map[string]any) { u.upgrade(map[string]any{"registry": map[string]any{"bucket": values}}) }
	u.run("kubectl", "create", "secret", "generic", "bucket", "-n", shoalNS,
		"--from-literal=AWS_ACCESS_KEY_ID=key", "--from-literal=AWS_SECRET_ACCESS_KEY=secret")
	setBucket(map[string]any{"url": "s3://models/shoal", "endpoint": b.endpoint, "secret": "bucket", "limit": "1Gi"})
	u.awaitCondition("earlier-v1", "Ready", "False", "does not have the image") // the copy was forgotten
	u.awaitCondition("earlier-v1", "Healthy", "False", "registry.bucket.copyVolume")
	setBucket(map[string]any{"copyVolume": true})
	u.awaitCondition("earlier-v1", "Healthy", "False", "the copy of its volume is complete")
	setBucket(map[string]any{"copyVolume": false})
	at := u.awaitRegistryOn(spare...)
	lost, empty := spare[at], spare[1-at]
	u.run("kubectl", "delete", "pvc", builtin.Name, "-n", shoalNS)
	for _, kind := range []string{"Ready", "Healthy", "Durable"} {
		u.awaitCondition("earlier-v1", kind, "True")
	}

	u.run(append(b.rclone, "delete", "--min-size=1M", ":s3:models")...)
	check := strings.Fields(builtin.CheckCommand)
	u.expect(u.fails(check...), "default/earlier:v1", "damaged: it lacks", "repair-a-damaged-model")
	u.run("bin/shoal", "distribute", earlier.folder(t, "earlier"), "--deletion-policy=Delete")
	u.expect(u.run(check...), "default/earlier:v1", "complete")

	u.run("bin/shoal", "distribute", model.folder(t, "model"), "--deletion-policy=Delete")
	u.awaitInBucket(b, small+large)
	tooLarge := newModel("too large", 2).folder(t, "too-large")
	must(t, os.Truncate(filepath.Join(tooLarge, "weights-0.bin"), 1<<30))
	u.expect(u.fails("bin/shoal", "distribute", tooLarge), "registry.bucket.limit", "--bucket-limit")
	link := u.newUplink(t)
	stopped, resume := link.stopAt(small * 3 / 4)
	_, abandon := u.start(stopped, "bin/shoal", "distribute", newModel("abandoned", 2*small).folder(t, "abandoned"), link.flag)
	abandon()
	resume()

	old := processesOf(t, u.world, "registry")[0]
	t.Log(u.run("grep", "VmHWM", fmt.Sprintf("/proc/%d/status", old)))
	must(t, lost.Kubelet.Kill())
	must(t, syscall.Kill(old, syscall.SIGSTOP))
	began := time.Now()
	u.run("kubectl", "delete", "node", lost.Name)
	u.awaitRegistryOn(empty)
	t.Logf("the registry is ready on another node after %.0f s", time.Since(began).Seconds())
	b.layerReads.Store(0)
	u.run("kubectl", "delete", "pod", "shoal-mirror-0", "-n", shoalNS) // with its cache
	u.awaitMirrorOn(services)
	model.reads(t, u.client, reader("reader", empty.Name, claim("model-v1")))
	if b.layerReads.Load() == 0 {
		t.Error("the model has not come from the bucket")
	}

	must(t, syscall.Kill(old, syscall.SIGCONT))
	u.await(func() error {
		if slices.Contains(processesOf(t, u.world, "registry"), old) {
			return fmt.Errorf("the old registry still runs as process %d", old)
		}
		return nil
	})
	u.run(lost.Inside("grep", "-r", "another registry has taken over", "/var/log/pods")...)
	must(t, lost.Kubelet.Start(within(t)))

	u.run("kubectl", "delete", "pod/reader", "mdist/model-v1", "mdist/abandoned-v1")
	u.awaitInBucket(b, small)
	earlier.reads(t, u.client, reader("reader", empty.Name, claim("earlier-v1")))
	u.run("kubectl", "delete", "pod/reader", "mdist/earlier-v1")
	u.awaitInBucket(b, 0)
	u.expect(u.fails("kubectl", "get", "pvc", builtin.Name, "-n", shoalNS), "NotFound")

	setBucket(map[string]any{"limit": "1Mi"})
	u.awaitArgument(builtin.Pod, "--bucket-limit=1Mi")
	u.hub.Commit("Acme/waiting", newModel("waiting", 2<<20).files)
	u.run("kubectl", "apply", "--filename", u.printed("hf://Acme/waiting"))
	u.operator().Follow("raise the Helm value registry.bucket.limit", "registry.bucket.limit=1Gi")
	u.awaitCondition("waiting-v1", "Ready", "True")

	t.Log("a retained image makes room for an upload")
	u.run("kubectl", "delete", "mdist", "waiting-v1")
	setBucket(map[string]any{"limit": "3Mi"})
	u.awaitArgument(builtin.Pod, "--bucket-limit=3Mi")
	u.expect(u.run("bin/shoal", "distribute", newModel("next", 2<<20).folder(t, "next")), "looks for unused images", "claimName")
	u.expect(u.run("kubectl", "get", "retainedimages"), "No resources found")
}
