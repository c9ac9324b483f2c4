package test

import (
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/shoal-project/shoal/internal/testkit/osstest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// A push from OSS that was killed continues, and reads and sends only the rest.
func TestPushFromOSS(t *testing.T) {
	t.Parallel()
	const (
		size  = 24 << 20
		chunk = 8 << 20
	)
	oss := osstest.New(osstest.Config{Keys: map[string]osstest.Key{"ak": {Secret: "sk", Token: "token"}}})
	server := httptest.NewServer(oss)
	defer server.Close()
	_, files := writeModel(t, size)
	for name, content := range files {
		oss.Put("models", "qwen/v1/"+name, osstest.Bytes(content))
	}
	reg := newUpstream(t, nil)
	ref := reg.host + "/models/oss:v1"
	args := []string{
		"push", "oss://models/qwen/v1", ref, "--plain-http", "--json", "--parallel", "1", "--state", t.TempDir(),
		"--oss-endpoint", server.URL, "--oss-region", "cn-hangzhou",
	}
	with := func(env ...string) *exec.Cmd {
		cmd := shoal(t, args...)
		cmd.Env = append(cmd.Env, env...)
		return cmd
	}
	key := []string{"OSS_ACCESS_KEY_ID=ak", "OSS_ACCESS_KEY_SECRET=sk", "OSS_SESSION_TOKEN=token"}

	checkRefused(t, finish(t, with(key...)), "not encrypted")
	args = append(args, "--oss-insecure")
	checkRefused(t, finish(t, with("OSS_ACCESS_KEY_ID=", "OSS_ACCESS_KEY_SECRET=")), "set OSS_ACCESS_KEY_ID")
	checkRefused(t, finish(t, with("OSS_ACCESS_KEY_ID=ak", "OSS_ACCESS_KEY_SECRET=s", "OSS_SESSION_TOKEN=token")), "secret does not fit")

	held := newGate(2*chunk + chunk/2)
	reg.set(held.fault)
	first := begin(t, with(key...))
	wait.Receive(t, "a request that the registry holds", held.reached)
	first.signal(syscall.SIGKILL)
	first.wait()
	close(held.opened)
	wait.Receive(t, "the end of the held request", held.held.Done())
	reg.set(nil)

	before := oss.Sent("models", "qwen/v1/"+bigFile)
	res := finish(t, with(key...))
	if res.code != 0 {
		t.Fatal(res.stderr)
	}
	const saved = 2 * chunk
	if again := oss.Sent("models", "qwen/v1/"+bigFile) - before; again > size-saved+1<<20 {
		t.Errorf("%d of %d bytes were read again", again, size)
	}
	if got := parseResult[pushed](t, res.stdout); got.BytesSent > size-saved+1<<20 {
		t.Errorf("%d of %d bytes were sent again", got.BytesSent, size)
	}
	out := filepath.Join(t.TempDir(), "out")
	succeed(t, "pull", ref, out, "--plain-http")
	checkTree(t, out, files)
}
