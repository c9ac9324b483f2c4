package e2e

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"golang.org/x/time/rate"

	"github.com/shoal-project/shoal/internal/testkit/acrtest"
	"github.com/shoal-project/shoal/internal/testkit/osstest"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/test/cluster"
)

// Names in examples/modeldistribution.yaml.
const (
	sampleName     = "qwen3-8b-v1"
	sampleBucket   = "models-poc"
	sampleFolder   = "qwen3-8b/v1/"
	sampleInstance = "cri-xxxxx"
	ossHost        = "oss-cn-hangzhou-internal.aliyuncs.com"
	hangzhouHost   = "model-distribution-registry.cn-hangzhou.cr.aliyuncs.com"
	beijingHost    = "model-distribution-registry.cn-beijing.cr.aliyuncs.com"
)

// Credentials of the stand-ins.
const (
	accessKey, accessSecret = "AKID", "topsecret"
	pushUser, pushPassword  = "pusher", "s3same"
)

// sample has the services that examples/modeldistribution.yaml names: a bucket, two private registries of ACR, and
// ACR's OpenAPI, which issues temporary credentials for both. They listen on this machine, and the clusters of a world
// can reach them.
type sample struct {
	oss               *osstest.Server
	hangzhou, beijing *registryserver.Server
	reach             map[string]string // the address of each host, for the chart's value hub.reach
	rate              int               // bytes per second that each of them sends; 0 means no limit
	files             map[string][]byte
	// fault, if it is set, decides about the requests that the registries admit.
	fault       atomic.Pointer[func(*http.Request) registryserver.Fault]
	registryDir map[string]string // by host
}

// newSample starts the services, with a model of four shards. ossFaults returns the faults of the bucket; it may be
// nil.
func newSample(t testing.TB, shard int, ossFaults func(*http.Request) osstest.Fault) *sample {
	t.Helper()
	return newSlowSample(t, shard, 0, ossFaults)
}

// newSlowSample is like newSample, with a limit for the bytes per second of each service.
func newSlowSample(t testing.TB, shard, perSecond int, ossFaults func(*http.Request) osstest.Fault) *sample {
	t.Helper()
	keys := map[string]osstest.Key{accessKey: {Secret: accessSecret}}
	s := newSampleBucket(t, shard, perSecond, osstest.Config{Keys: keys, Faults: ossFaults})
	acr := acrtest.New(acrtest.Config{
		InstanceID: sampleInstance, Keys: map[string]string{accessKey: accessSecret}, Users: map[string]string{pushUser: pushPassword},
	})
	alibaba := s.serve(t, "cr.cn-hangzhou.aliyuncs.com", acr)
	s.reach["cr.cn-beijing.aliyuncs.com"] = alibaba
	private := registryserver.Config{Faults: func(r *http.Request) registryserver.Fault {
		challenge, ok := acr.Admits(r, alibaba+"/auth")
		if fault := s.fault.Load(); ok && fault != nil {
			return (*fault)(r)
		}
		if ok {
			return registryserver.Fault{}
		}
		return askForLogin(challenge)
	}}
	s.hangzhou, s.beijing = s.registry(t, hangzhouHost, private), s.registry(t, beijingHost, private)
	return s
}

// newSampleBucket starts a sample that has only its bucket so far.
func newSampleBucket(t testing.TB, shard, perSecond int, cfg osstest.Config) *sample {
	t.Helper()
	s := &sample{
		oss: osstest.New(cfg), rate: perSecond, reach: map[string]string{}, registryDir: map[string]string{},
		files: map[string][]byte{"config.json": []byte(`{"model_type":"qwen3"}`)},
	}
	s.setShards(4, shard)
	s.serve(t, ossHost, s.oss)
	return s
}

// askForLogin is a private registry's answer to a request without a valid token.
func askForLogin(challenge string) registryserver.Fault {
	return registryserver.Fault{Status: http.StatusUnauthorized, Header: http.Header{"Www-Authenticate": {challenge}}}
}

// setShards gives the model at least count files of random bytes, and writes all files to the bucket.
func (s *sample) setShards(count byte, size int) {
	for i := range count {
		content := make([]byte, size)
		_, _ = rand.NewChaCha8([32]byte{i}).Read(content) // never fails
		s.files[fmt.Sprintf("model-%d.safetensors", i)] = content
	}
	s.upload(sampleFolder, s.files)
}

// upload writes files to a folder of the bucket.
func (s *sample) upload(folder string, files map[string][]byte) {
	for name, content := range files {
		s.oss.Put(sampleBucket, folder+name, osstest.Bytes(content))
	}
}

func (s *sample) listen(t testing.TB) net.Listener {
	t.Helper()
	l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", cluster.MachineIP+":0")
	if err != nil {
		t.Fatal(err)
	}
	if s.rate == 0 {
		return l
	}
	return &slowListener{l, rate.NewLimiter(rate.Limit(s.rate), max(slowWrite, s.rate/100))}
}

// slowListener limits the bytes per second of all its connections together. It sends slowWrite bytes at a time.
type slowListener struct {
	net.Listener
	limit *rate.Limiter
}

const slowWrite = 16 << 10

// Accept implements net.Listener.
func (l *slowListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	return &slowConn{conn, l.limit}, err
}

type slowConn struct {
	net.Conn
	limit *rate.Limiter
}

// Write implements net.Conn.
func (c *slowConn) Write(p []byte) (done int, err error) {
	for done < len(p) && err == nil {
		n := min(slowWrite, len(p)-done)
		if err = c.limit.WaitN(context.Background(), n); err == nil {
			n, err = c.Conn.Write(p[done : done+n])
			done += n
		}
	}
	return done, err
}

func (s *sample) serve(t testing.TB, host string, handler http.Handler) (url string) {
	t.Helper()
	web := &httptest.Server{Listener: s.listen(t), Config: &http.Server{Handler: handler}}
	web.Start()
	t.Cleanup(web.Close)
	s.reach[host] = web.URL
	return web.URL
}

func (s *sample) registry(t testing.TB, host string, cfg registryserver.Config) *registryserver.Server {
	t.Helper()
	cfg.Dir, cfg.Listener = t.TempDir(), s.listen(t)
	s.registryDir[host] = cfg.Dir
	r := runRegistry(t, cfg)
	s.reach[host] = "http://" + r.Addr().String()
	return r
}

// read is how many bytes the bucket has sent.
func (s *sample) read() (sum int64) {
	for name := range s.files {
		sum += s.oss.Sent(sampleBucket, sampleFolder+name)
	}
	return sum
}

// size is that of all files.
func (s *sample) size() (sum int64) {
	for _, content := range s.files {
		sum += int64(len(content))
	}
	return sum
}

// secrets creates the Secrets that the example names. It also creates those that a hub outside of Alibaba Cloud needs
// to use the simulated services.
func (s *sample) secrets(i *installation) {
	i.t.Helper()
	registry := func(namespace, name string) {
		i.run("kubectl", "--namespace", namespace, "create", "secret", "docker-registry", name,
			"--docker-server="+hangzhouHost, "--docker-username="+pushUser, "--docker-password="+pushPassword)
	}
	i.run("kubectl", "create", "secret", "generic", "access", "--from-literal=akId="+accessKey, "--from-literal=akSecret="+accessSecret)
	registry("default", "push-secret")
	registry(shoalNS, "pull")
	cloudKeys(i)
}

// cloudKeys creates the Secret with which Shoal's Pods get temporary credentials from ACR.
func cloudKeys(i *installation) {
	i.t.Helper()
	i.run("kubectl", "--namespace", shoalNS, "create", "secret", "generic", "shoal-alibaba-cloud",
		"--from-literal=ALIBABA_CLOUD_ACCESS_KEY_ID="+accessKey, "--from-literal=ALIBABA_CLOUD_ACCESS_KEY_SECRET="+accessSecret)
}

// runRegistry runs a registry in this process until the test ends.
func runRegistry(t testing.TB, cfg registryserver.Config) *registryserver.Server {
	t.Helper()
	r, err := registryserver.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- r.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := wait.Receive(t, "the end of the registry", done); err != nil {
			t.Error(err)
		}
	})
	return r
}
