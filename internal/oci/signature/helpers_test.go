package signature_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"unicode"
	"unicode/utf8"

	"github.com/opencontainers/go-digest"
	"go.uber.org/goleak"
	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/oci/signature"
	"github.com/shoal-project/shoal/internal/source/folder"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/signaturetest"
)

func TestMain(m *testing.M) {
	// Neither distribution nor the fuzzer stops all of its goroutines.
	goleak.VerifyTestMain(m, goleak.IgnoreTopFunction("github.com/docker/go-events.(*Broadcaster).run"),
		goleak.IgnoreTopFunction("os/signal.NotifyContext.func1"))
}

var someImage, otherImage = digest.FromString("some"), digest.FromString("other")

type files = map[string][]byte

func someFiles() files {
	return files{"config.json": []byte("{}"), "sub/weights.bin": []byte("0123456789")}
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// wantCause checks that err is a well-formed refusal with the cause, or nil if cause is "".
func wantCause(t testing.TB, err error, cause string) {
	t.Helper()
	if cause == "" && err == nil {
		return
	}
	refusal, ok := errors.AsType[*signature.Refusal](err)
	if !ok || cause == "" || !strings.Contains(refusal.Why, cause) {
		t.Fatalf("got %v (%T), want %q", err, err, cause)
	}
	if why := refusal.Why; len(why) >= 300 || !utf8.ValidString(why) || strings.ContainsFunc(why, unicode.IsControl) {
		t.Fatalf("the refusal is no short line: %q", why)
	}
}

func ruleOf(t testing.TB, keys ...*signaturetest.Key) *signature.Rule {
	return signaturetest.Policy(t, signaturetest.Rule("enforce", "*", keys...)).RuleFor("")
}

func signStatement(d digest.Digest) []byte {
	return signaturetest.Statement(d, signaturetest.SignPredicate, "{}")
}

func openRepository(t testing.TB, host string) *registry.Repository {
	repo := must(registry.Open(host+"/model", registry.Config{
		PlainHTTP: true, Credential: auth.StaticCredential("", auth.EmptyCredential), Retry: registry.Retry{Tries: 1},
	}))
	t.Cleanup(repo.Close)
	return repo
}

// newRepository starts a real registry, which has no referrers API.
func newRepository(t testing.TB) *registry.Repository {
	server := must(registryserver.New(registryserver.Config{}))
	ctx, stop := context.WithCancel(context.WithoutCancel(t.Context()))
	var running sync.WaitGroup
	running.Go(func() { server.Run(ctx) })
	t.Cleanup(func() { stop(); running.Wait() })
	return openRepository(t, server.Addr().String())
}

func writeFolder(t testing.TB, content files) string {
	dir := t.TempDir()
	for path, raw := range content {
		name := filepath.Join(dir, path)
		if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o755), os.WriteFile(name, raw, 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func pack(t testing.TB, repo *registry.Repository, content files) *model.Image {
	source := must(folder.Open(writeFolder(t, content), folder.Config{}))
	must(publish.Pack(t.Context(), publish.PackConfig{Source: source, Target: repo, Tag: "v1"}))
	return must(model.Resolve(t.Context(), repo, "v1"))
}

func gatherAndCheck(t testing.TB, rule *signature.Rule, repo *registry.Repository, d digest.Digest) error {
	evidence, err := signature.Gather(t.Context(), repo, d, nil)
	if err == nil {
		_, err = rule.Check(d, evidence)
	}
	return err
}
