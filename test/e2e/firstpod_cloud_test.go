package e2e

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/time/rate"

	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/testbed/regiontest"
)

// In a cloud, each connection to a store carries a small part of the link: here a sixteenth. A
// download takes 280 s. At twice the rate, two slow CPUs would be the limit.
var cloudTrack = track{rate: "64mbit", connection: 5e5, bytes: 2 << 30, workers: 1, shards: 64, downloads: 16}

// raceInACloud: node 0 has the controller, node 1 the mirror, and the registry its own host.
func raceInACloud(r *race) {
	reach := map[string]any{"reach": map[string]string{"cloud.example.com": r.addLimitedRegistry("cloud", nil)}}
	i := r.addCluster("one", 3)
	r.install(i, map[string]any{
		"hub": reach, "mirror": r.on(i, 1, reach), "controller": r.on(i, 0, nil), "tracker": r.on(i, 0, nil),
		"registry": map[string]any{"enabled": false},
		"byName": map[string]any{
			"namespaces": []string{"default"}, "huggingFaceEndpoint": r.hub.HuggingFace,
			"registry": map[string]string{"prefix": "cloud.example.com/race", "secret": "cloud", "pullSecret": "cloud"},
		},
	})
	addRaceLogin(i, shoalNS, "cloud")
	i.awaitAdmission()
	r.rounds(i, func() { r.firstPod(i, "pod_64_shards", 64) })
}

func addRaceLogin(i *installation, namespace, registry string) {
	i.run("kubectl", "--namespace", namespace, "create", "secret", "docker-registry", registry,
		"--docker-server", registry+".example.com", "--docker-username", pushUser, "--docker-password", pushPassword)
}

// addLimitedRegistry starts a private registry on a host of the track, and returns its URL.
func (r *race) addLimitedRegistry(name string, faults func(*http.Request) registryserver.Fault) string {
	server, stop, err := regiontest.StartRegistry(r.b.Context(), registryserver.Config{
		Dir: r.b.TempDir(), Listener: r.addHost(name, r.rate)(), Users: map[string]string{pushUser: pushPassword}, Faults: faults,
	})
	must(r.b, err)
	r.b.Cleanup(func() { must(r.b, stop()) })
	return "http://" + server.Addr().String()
}

// addHost adds a machine for servers of this process, with the track's limit for connections.
func (r *race) addHost(name, link string) (listen func() net.Listener) {
	host, err := r.world.AddHost(r.b.Context(), name)
	must(r.b, err)
	must(r.b, host.Shape(r.b.Context(), link))
	return func() net.Listener {
		l, err := host.Listen(r.b.Context())
		must(r.b, err)
		if r.connection > 0 {
			return limitedListener{l, r.connection}
		}
		return l
	}
}

// limitedListener limits each direction of each connection to some bytes per second.
type limitedListener struct {
	net.Listener
	rate rate.Limit
}

const limitedBurst = 64 << 10

func (l limitedListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &limitedConn{conn, rate.NewLimiter(l.rate, limitedBurst), rate.NewLimiter(l.rate, limitedBurst)}, nil
}

type limitedConn struct {
	net.Conn
	in, out *rate.Limiter
}

func (c *limitedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p[:min(len(p), limitedBurst)])
	_ = c.in.WaitN(context.Background(), n) // fails only beyond the burst
	return n, err
}

func (c *limitedConn) Write(p []byte) (written int, err error) {
	for part := range slices.Chunk(p, limitedBurst) {
		_ = c.out.WaitN(context.Background(), len(part)) // fails only beyond the burst
		n, err := c.Conn.Write(part)
		if written += n; err != nil {
			return written, err
		}
	}
	return written, nil
}

// BenchmarkHubMemory measures the controller's peak memory while it packs four models at once, and copies
// them to a second registry. Only connections are limited, so that it uses all of its uploads.
func BenchmarkHubMemory(b *testing.B) {
	r := newRace(b, "tree", track{rate: "10gbit", connection: 1e6, bytes: 12 * 66 << 20})
	var mu sync.Mutex
	var uploads, most int
	count := func(n int) {
		mu.Lock()
		defer mu.Unlock()
		uploads += n
		most = max(most, uploads)
	}
	watch := func(req *http.Request) (none registryserver.Fault) {
		if req.Method == http.MethodPatch {
			count(1)
			context.AfterFunc(req.Context(), func() { count(-1) })
		}
		return none
	}
	i := r.addCluster("one", 1)
	reach, registries := map[string]string{}, ""
	for _, name := range []string{"first", "second"} {
		reach[name+".example.com"] = r.addLimitedRegistry(name, watch)
		registries += fmt.Sprintf("{host: %s.example.com, secret: %[1]s, options: {type: Generic}},", name)
		addRaceLogin(i, "default", name)
	}
	r.install(i, map[string]any{"hub": map[string]any{"reach": reach}, "controller": map[string]any{"extraArgs": []string{"--packs=4"}}})
	var objects []string
	for range 4 {
		model, _ := r.newModel(12)
		objects = append(objects, fmt.Sprintf(`apiVersion: ack.alibabacloud.com/v1alpha1
kind: ModelDistribution
metadata: {name: m%d}
spec: {modelName: m%[1]d, modelVersion: v1, modelSource: {huggingFace: {model: %s, endpoint: %q}}, targets: {registries: [%s]}}`,
			r.models, model, r.hub.HuggingFace, registries))
	}
	b.ReportMetric(r.peakOfController(), "idle_MiB")
	began := time.Now()
	i.apply(strings.Join(objects, "\n---\n"))
	i.run("kubectl", "wait", "--for=condition=Ready", "mdist", "--all", "--timeout=15m")
	b.ReportMetric(time.Since(began).Seconds(), "s")
	b.ReportMetric(r.peakOfController(), "peak_MiB")
	mu.Lock()
	defer mu.Unlock()
	b.ReportMetric(float64(most), "uploads")
}

// peakOfController returns the largest resident memory that the controller has had, in MiB.
func (r *race) peakOfController() float64 {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", processesOf(r.b, r.world, "controller")[0]))
	must(r.b, err)
	_, rest, _ := strings.Cut(string(status), "VmHWM:")
	var kib float64
	_, err = fmt.Sscan(rest, &kib)
	must(r.b, err)
	return kib / 1024
}

// cpuTicks returns how long the machine's CPUs have been idle, and how long they have run in all.
func cpuTicks(b *testing.B) (idle, all float64) {
	stat, err := os.ReadFile("/proc/stat")
	must(b, err)
	for k, field := range strings.Fields(string(stat))[1:9] {
		ticks, err := strconv.ParseFloat(field, 64)
		must(b, err)
		if all += ticks; k == 3 || k == 4 { // idle and iowait
			idle += ticks
		}
	}
	return idle, all
}
