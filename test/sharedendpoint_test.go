package test

import (
	"bytes"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/shoal-project/shoal/internal/testkit/faults"
	"github.com/shoal-project/shoal/internal/testkit/modelhubtest"
	"github.com/shoal-project/shoal/internal/testkit/testbed/program"
	"github.com/shoal-project/shoal/internal/testkit/tier"
	"github.com/shoal-project/shoal/internal/testkit/tlstest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/internal/traffic/patience"
)

// farm is the real program as a shared endpoint with TLS, and a hub with the model acme/big.
type farm struct {
	t       *testing.T
	hub     *modelhubtest.Server
	dir     string
	cert    tlstest.Cert
	mirror  *program.Program
	client  *http.Client
	weights []byte
	fault   atomic.Pointer[faults.Fault]
}

func newFarm(t *testing.T, size int) *farm {
	f := &farm{t: t, dir: t.TempDir(), cert: tlstest.Valid(t), weights: make([]byte, size)}
	f.fault.Store(new(faults.Fault))
	f.hub = modelhubtest.Start(modelhubtest.Config{Faults: func(r *http.Request) faults.Fault { return f.fault.Load().InFile(r) }})
	t.Cleanup(f.hub.Close)
	rand.NewChaCha8([32]byte{}).Read(f.weights)
	f.hub.Commit("acme/big", map[string][]byte{"model.bin": f.weights})
	f.client = &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: f.cert.Pool()}}}
	t.Cleanup(f.client.CloseIdleConnections)
	return f
}

func (f *farm) start(args ...string) {
	f.t.Helper()
	place := program.Place{Command: func(args ...string) *exec.Cmd {
		cmd := exec.CommandContext(f.t.Context(), args[0], args[1:]...)
		cmd.Env = append(os.Environ(), patience.Variable+"="+patience.Endless().String())
		return cmd
	}}
	mirror, err := place.Start(wait.Context(f.t), "shared endpoint", append([]string{
		binary, "mirror", "--dir", f.dir, "--keep-free", "0", "--shared-endpoint", "--shared-endpoint-listen", "127.0.0.1:0",
		"--shared-endpoint-cert", f.cert.CertFile, "--shared-endpoint-key", f.cert.KeyFile, "--huggingface-endpoint", f.hub.HuggingFace,
	}, args...)...)
	if err != nil {
		f.t.Fatal(err)
	}
	f.mirror = mirror
	f.t.Cleanup(mirror.Kill)
}

// get returns when the header has arrived.
func (f *farm) get(model string, from int) (status int, body io.Reader) {
	f.t.Helper()
	req, _ := http.NewRequestWithContext(f.t.Context(), http.MethodGet, "https://"+f.mirror.Addr()+"/"+model+"/resolve/main/model.bin", nil)
	req.Header.Set("Authorization", "Bearer "+modelhubtest.Token)
	req.Header.Set("Range", fmt.Sprintf("bytes=%d-", from))
	answer, err := f.client.Do(req)
	if err != nil {
		f.t.Fatal(err)
	}
	f.t.Cleanup(func() { answer.Body.Close() })
	return answer.StatusCode, answer.Body
}

func (f *farm) expectRest(has []byte) {
	f.t.Helper()
	_, body := f.get("acme/big", len(has))
	rest, err := io.ReadAll(body)
	if !bytes.Equal(append(has, rest...), f.weights) {
		f.t.Errorf("after %d bytes, the client has got %d, which are not the file: %v", len(has), len(rest), err)
	}
}

func TestSharedEndpointCountsWhatItSaves(t *testing.T) {
	t.Parallel()
	const size = 2 << 20
	f := newFarm(t, size)
	f.start("--admin", "127.0.0.1:0")
	for range 3 {
		f.expectRest(nil)
	}
	wait.Until(t, func() error { // a client has its last byte before the answer is counted
		read, errRead := f.mirror.Metric(t.Context(), "shoal_source_read_bytes_total")
		sent, errSent := f.mirror.Metric(t.Context(), "shoal_mirror_shared_endpoint_sent_bytes_total")
		if read != size || sent != 3*size {
			return fmt.Errorf("read %d and sent %d bytes of a file with %d: %w", read, sent, size, errors.Join(errRead, errSent))
		}
		return nil
	})
}

func TestSharedEndpointIsKilled(t *testing.T) {
	t.Parallel()
	f := newFarm(t, 12<<20)
	f.fault.Store(&faults.Fault{At: 6 << 20, Wait: t.Context().Done()})
	f.start("--shared-endpoint-model", "hf://ACME/*@main")
	_, body := f.get("acme/big", 0)
	has := make([]byte, 4<<20)
	if _, err := io.ReadFull(body, has); err != nil {
		t.Fatal(err)
	}
	if status, _ := f.get("other/big", 0); status != http.StatusForbidden {
		t.Errorf("a model that is not allowed has the status %d", status)
	}
	f.mirror.Kill()
	more, err := io.ReadAll(body)
	if err == nil {
		t.Error("the client has not noticed")
	}
	f.fault.Store(new(faults.Fault))
	f.start()
	f.expectRest(append(has, more...))
}

// TestSharedEndpointWithStalledClients: each of them takes a few buffers, and holds nobody up.
func TestSharedEndpointWithStalledClients(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for name, args := range map[string][]string{"stored": nil, "the disk is full": {"--quota", "1MiB"}} {
		t.Run(name, func(t *testing.T) {
			f := newFarm(t, 48<<20)
			f.start(args...)
			for range 200 {
				if status, _ := f.get("acme/big", 0); status != http.StatusPartialContent {
					t.Fatalf("a client has got the status %d", status)
				}
			}
			f.expectRest(nil)
			status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", f.mirror.Pid()))
			peak, _ := strconv.Atoi(string(regexp.MustCompile(`VmHWM:\s*(\d+)`).FindSubmatch(status)[1]))
			if t.Logf("the mirror has used %d MiB", peak>>10); peak>>10 > 512 { // a copy for each client would take 9 GiB
				t.Error("that is too much")
			}
		})
	}
}

func TestSharedEndpointReadsNewCertificate(t *testing.T) {
	t.Parallel()
	f, next := newFarm(t, 1), tlstest.Valid(t)
	f.start()
	writeFile(t, f.cert.CertFile, next.CertPEM)
	writeFile(t, f.cert.KeyFile, next.KeyPEM)
	conn, err := (&tls.Dialer{Config: &tls.Config{RootCAs: next.Pool()}}).DialContext(wait.Context(t), "tcp", f.mirror.Addr())
	if err != nil {
		t.Fatal(err)
	}
	conn.Close()
}

func TestSharedEndpointWithWrongFlags(t *testing.T) {
	t.Parallel()
	missing := filepath.Join(t.TempDir(), "missing.pem")
	for args, want := range map[string]string{
		"--shared-endpoint-model Qwen/*":                                          "write hf://Qwen/*",
		"--shared-endpoint-key " + missing:                                        "needs --shared-endpoint-cert",
		"--shared-endpoint-cert " + missing + " --shared-endpoint-key " + missing: missing,
		"--huggingface-endpoint https://me:hunter2@hub.example":                   "the endpoint is no address",
	} {
		all := append([]string{"mirror", "--dir", t.TempDir(), "--shared-endpoint", "--shared-endpoint-listen", "127.0.0.1:0"}, strings.Fields(args)...)
		out, err := exec.CommandContext(wait.Context(t), binary, all...).CombinedOutput()
		if err == nil || !strings.Contains(string(out), want) || strings.Contains(string(out), "hunter2") {
			t.Errorf("%s: %v: %s", args, err, out)
		}
	}
}
