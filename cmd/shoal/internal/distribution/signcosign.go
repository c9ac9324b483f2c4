package distribution

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"time"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/oci/sigformat"
)

const (
	// maxReferrers is the limit of copies.
	maxReferrers = 1024
	// signatureRoom is reserved for a signature, in bytes.
	signatureRoom = 64 << 10
)

// runCosign runs cosign on the image, which it finds at host. env is added to its environment.
func (s *signing) runCosign(ctx context.Context, repo *registry.Repository, host string, env ...string) error {
	run := func(verb string) error {
		image := s.image
		image.Registry = host
		cmd := exec.CommandContext(ctx, s.program, slices.Concat([]string{verb}, s.Flags, []string{"--", image.String()})...)
		cmd.Stdin, cmd.Stdout, cmd.Stderr, cmd.Env = s.In, s.Out, s.Progress, append(os.Environ(), env...)
		if err := cmd.Run(); err != nil {
			return fmt.Errorf("cosign %s: %w", verb, err)
		}
		return nil
	}
	if s.Verify {
		return run("verify")
	}
	image, err := repo.Resolve(ctx, s.image.Reference)
	if err != nil {
		return err
	}
	before, err := listSignatures(ctx, repo, image)
	if err != nil && !registry.Refused(err) { // cosign may use the other form
		return err
	}
	if err := run("sign"); err != nil {
		return err
	}
	sayWaiting := sync.OnceFunc(func() { fmt.Fprintln(s.Progress, "the registry does not list a new signature yet") })
	added, err := repo.AwaitListed(ctx, func() (bool, error) {
		after, err := listSignatures(ctx, repo, image)
		if len(sigformat.Missing(before, after)) > 0 {
			return true, nil
		}
		sayWaiting()
		return false, err
	})
	if err != nil {
		return fmt.Errorf("cosign has finished, but its signature cannot be looked up: %w", err)
	}
	if !added {
		return errors.New("cosign has added no signature to the image: leave out --upload=false and COSIGN_REPOSITORY. " +
			"If this key has signed it before, check that with --verify")
	}
	return nil
}

// listSignatures returns the referrers of the image, and the layers under cosign's tag.
// After an error, it returns the form that it could read.
func listSignatures(ctx context.Context, repo *registry.Repository, image ocispec.Descriptor) ([]ocispec.Descriptor, error) {
	referrers, listErr := repo.ListReferrers(ctx, image, maxReferrers)
	tagged, err := repo.GetManifest(ctx, sigformat.Tag(image.Digest))
	if registry.MayLackTag(err) {
		return referrers, listErr
	}
	var manifest ocispec.Manifest
	if err == nil {
		err = json.Unmarshal(tagged.Content, &manifest) // GetManifest has applied the limits
	}
	return append(referrers, manifest.Layers...), cmp.Or(err, listErr)
}

// runThroughProxy runs cosign on the built-in registry. cosign can neither use the tunnel nor check the registry's
// certificate, so it gets a port on loopback. Other users of the machine gain nothing there: the proxy adds no login.
func (s *signing) runThroughProxy(ctx context.Context, client *builtin.Client) error {
	repo, err := client.Open(s.image.Repository, registry.Config{})
	if err != nil {
		return err
	}
	defer repo.Close()
	if !s.Verify { // without a reservation, the registry may delete a blob before its manifest arrives
		tag := sigformat.Tag(s.digest())
		if err := repo.Reserve(ctx, tag, signatureRoom); err != nil {
			return err
		}
		defer s.login.cleanUp(ctx, "end the reservation", func(ctx context.Context) error { return repo.EndReservation(ctx, tag) })
	}
	host, stop, err := s.startProxy(ctx, repo.Transport())
	if err != nil {
		return err
	}
	defer stop()
	// The login is in a file, because everybody can read the arguments of a process.
	dir, err := os.MkdirTemp("", "shoal-sign-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	login := builtin.UploadUser(s.login.is.namespace, s.login.is.name) + ":" + s.login.password
	config := fmt.Appendf(nil, `{"auths":{%q:{"auth":%q}}}`, host, base64.StdEncoding.EncodeToString([]byte(login)))
	if err := os.WriteFile(filepath.Join(dir, "config.json"), config, 0o600); err != nil {
		return err
	}
	return s.runCosign(ctx, repo, host, "DOCKER_CONFIG="+dir)
}

func (s *signing) startProxy(ctx context.Context, to http.RoundTripper) (host string, stop func(), err error) {
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return "", nil, fmt.Errorf("open a port for cosign: %w", err)
	}
	server := &http.Server{ReadHeaderTimeout: time.Minute, Handler: &httputil.ReverseProxy{
		Transport: to, ErrorLog: log.New(s.Progress, "the built-in registry: ", 0),
		Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(&url.URL{Scheme: "https", Host: builtin.Host})
			r.SetXForwarded() // the registry makes the addresses of uploads from these headers
		},
	}}
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(listener) }) // it ends only when it is closed
	return listener.Addr().String(), func() {
		_ = server.Close() // cosign has ended
		serving.Wait()
	}, nil
}
