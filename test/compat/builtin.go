package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"slices"
	"strings"

	"github.com/google/go-cmp/cmp"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2/content"

	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/testkit/testbed/program"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// The files in the archive of a built-in registry.
const (
	builtInDir = "built-in"   // its --dir
	servedFile = "served.txt" // the tags, manifests and blobs that the release has served from there
	uploadFile = "upload.txt" // the location of an upload that has received firstChunk
)

// The halves of a blob whose upload the release has begun, and today's program finishes.
const firstChunk, lastChunk = "before the upgrade, ", "and after it"

// builtInImages returns the model of each repository. Two of them share their blobs, and one is
// nested in another.
func builtInImages() map[string]string {
	return map[string]string{"team/tagged": tagged, "team/tagged/nested": pinned, "other/tagged": tagged}
}

// builtIn is a running shoal registry, and a client with the rights of the hub.
type builtIn struct {
	*program.Program
	builtin.Client
}

func (r *region) volumeFlags() []string {
	return []string{"--dir", r.Path(builtInDir), "--keep-free", "0"}
}

func (r *region) writeVolume(ctx context.Context) error { return r.writeBuiltIn(ctx, r.volumeFlags()) }

func (r *region) openVolume(ctx context.Context) error { return r.openBuiltIn(ctx, r.volumeFlags()) }

// startBuiltIn starts a registry with the flags of its storage.
func (r *region) startBuiltIn(ctx context.Context, storage []string) (*builtIn, error) {
	own, err := r.Certs(ctx, "registry")
	if err != nil {
		return nil, err
	}
	hub, err := r.Bundle(ctx, "controller")
	if err != nil {
		return nil, err
	}
	noHub := "https://" + r.bucket.Listener.Addr().String() // it is asked only about passwords
	args := []string{r.Shoal, "registry", "--listen", "127.0.0.1:0", "--certs", own, "--hub", noHub}
	p, err := r.Place.Start(ctx, "registry", append(args, storage...)...)
	if err != nil {
		return nil, err
	}
	return &builtIn{p, builtin.Client{Dial: builtin.DialTo(p.Addr()), TLS: hub.Client(certs.Registry)}}, nil
}

// inRepository calls use with a repository. It repeats no request: damage would only take longer to show.
func (b *builtIn) inRepository(name string, use func(*registry.Repository) error) error {
	repo, err := b.Open(name, registry.Config{Retry: registry.Retry{Tries: 1}})
	if err != nil {
		return err
	}
	defer repo.Close()
	return use(repo)
}

// writeBuiltIn fills a built-in registry with signed models and an unfinished upload.
func (r *region) writeBuiltIn(ctx context.Context, storage []string) error {
	b, err := r.startBuiltIn(ctx, storage)
	if err != nil {
		return err
	}
	defer b.Kill()
	for name, model := range builtInImages() {
		err := b.inRepository(name, func(repo *registry.Repository) error {
			// Without a reservation, a collection could delete the layers before they have a tag.
			if err := repo.Reserve(ctx, "v1", weightsSize); err != nil {
				return err
			}
			if err := r.pushToBuiltIn(ctx, b, name, model); err != nil {
				return err
			}
			if _, err := sign(ctx, repo, repo); err != nil {
				return err
			}
			return repo.EndReservation(ctx, "v1")
		})
		if err != nil {
			return err
		}
	}
	if err := r.beginUpload(ctx, b); err != nil {
		return err
	}
	served, err := b.readAll(ctx)
	if err != nil {
		return err
	}
	listing := []byte(strings.Join(served, "\n") + "\n")
	return errors.Join(os.WriteFile(r.Path(servedFile), listing, 0o644), b.Stop(wait.Patience))
}

// pushToBuiltIn runs shoal push. That cannot show the hub's certificate, so a proxy does.
func (r *region) pushToBuiltIn(ctx context.Context, b *builtIn, repository, model string) error {
	transport := &http.Transport{TLSClientConfig: b.TLS}
	defer transport.CloseIdleConnections()
	proxy := httptest.NewServer(&httputil.ReverseProxy{
		Transport: transport,
		Rewrite: func(req *httputil.ProxyRequest) {
			req.SetURL(&url.URL{Scheme: "https", Host: b.Addr()})
			req.SetXForwarded() // the locations of uploads then lead to the proxy
		},
	})
	defer proxy.Close()
	args := r.pushArgs(model)
	args[slices.Index(args, reference(model))] = proxy.Listener.Addr().String() + "/" + repository + ":v1"
	return r.Run(ctx, args...)
}

func (r *region) beginUpload(ctx context.Context, b *builtIn) error {
	return b.inRepository("team/"+unfinished, func(repo *registry.Repository) error {
		if err := repo.Reserve(ctx, "v1", int64(len(firstChunk+lastChunk))); err != nil {
			return err
		}
		location, err := repo.StartUpload(ctx)
		if err != nil {
			return err
		}
		if location, err = repo.UploadChunk(ctx, location, 0, []byte(firstChunk)); err != nil {
			return err
		}
		return os.WriteFile(r.Path(uploadFile), []byte(location), 0o644)
	})
}

// openBuiltIn checks that the registry serves all that the release has served, continues its upload,
// and frees its models.
func (r *region) openBuiltIn(ctx context.Context, storage []string) error {
	recorded, err := os.ReadFile(r.Path(servedFile))
	if err != nil {
		return err
	}
	b, err := r.startBuiltIn(ctx, storage)
	if err != nil {
		return err
	}
	defer b.Kill()
	// A registry collects garbage soon after its start, and at the latest before a reservation. What
	// it takes for garbage must be gone before the comparison. In a bucket, it takes several steps.
	for range builtInImages() {
		err = b.inRepository("team/new", func(repo *registry.Repository) error { return repo.Reserve(ctx, "v1", 1) })
		if err != nil {
			return err
		}
	}
	served, err := b.readAll(ctx)
	if err != nil {
		return err
	}
	if diff := cmp.Diff(lines(string(recorded)), served); diff != "" {
		return fmt.Errorf("the registry serves other content (-release +tree):\n%s", diff)
	}
	if err := b.checkImages(ctx); err != nil {
		return err
	}
	if err := r.finishUpload(ctx, b); err != nil {
		return fmt.Errorf("continue the upload: %w", err)
	}
	return r.deleteModel(ctx, b)
}

// checkImages checks the list by which the hub knows what the registry has.
func (b *builtIn) checkImages(ctx context.Context) error {
	listed, err := b.Images(ctx)
	if err != nil {
		return err
	}
	for name := range builtInImages() {
		if !slices.Contains(listed, name+":v1") {
			return fmt.Errorf("the registry's list of images lacks %s:v1: %v", name, listed)
		}
	}
	return nil
}

func (r *region) finishUpload(ctx context.Context, b *builtIn) error {
	saved, err := os.ReadFile(r.Path(uploadFile))
	if err != nil {
		return err
	}
	return b.inRepository("team/"+unfinished, func(repo *registry.Repository) error {
		location, err := repo.UploadChunk(ctx, string(saved), int64(len(firstChunk)), []byte(lastChunk))
		if err != nil {
			return err
		}
		const whole = firstChunk + lastChunk
		blob := ocispec.Descriptor{Digest: digest.FromString(whole), Size: int64(len(whole))}
		if err := repo.CommitUpload(ctx, location, blob.Digest, blob.Size); err != nil {
			return err
		}
		_, err = content.FetchAll(ctx, repo, blob)
		return err
	})
}

// readAll fetches and verifies everything that a tag leads to. It returns a sorted line for each tag,
// manifest and blob.
func (b *builtIn) readAll(ctx context.Context) (served []string, err error) {
	for name := range builtInImages() {
		err := b.inRepository(name, func(repo *registry.Repository) error {
			found, err := readRepository(ctx, repo)
			for _, line := range found {
				served = append(served, name+" "+line)
			}
			return err
		})
		if err != nil {
			return nil, fmt.Errorf("read %s: %w", name, err)
		}
	}
	slices.Sort(served)
	return slices.Compact(served), nil
}

func readRepository(ctx context.Context, repo *registry.Repository) (found []string, err error) {
	tags, err := repo.ListTags(ctx)
	if err != nil {
		return nil, err
	}
	var todo []ocispec.Descriptor
	for _, tag := range tags {
		manifest, err := repo.Resolve(ctx, tag)
		if err != nil {
			return nil, err
		}
		found = append(found, fmt.Sprint("tag ", tag, " ", manifest.Digest))
		todo = append(todo, manifest)
	}
	for ; len(todo) > 0; todo = todo[1:] {
		next := todo[0]
		line := fmt.Sprint(next.MediaType, " ", next.Digest, " ", next.Size)
		if slices.Contains(found, line) {
			continue
		}
		if _, err := content.FetchAll(ctx, repo, next); err != nil {
			return nil, fmt.Errorf("fetch %s: %w", next.Digest, err)
		}
		listed, err := content.Successors(ctx, repo, next)
		if err != nil {
			return nil, err
		}
		found, todo = append(found, line), append(todo, listed...)
	}
	return found, nil
}
