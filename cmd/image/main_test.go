package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sync/errgroup"
	"oras.land/oras-go/v2"
	"oras.land/oras-go/v2/content"
	"oras.land/oras-go/v2/content/oci"

	"github.com/shoal-project/shoal/charts"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// archive writes an image with small files as programs to a new folder.
func archive(t *testing.T, mode os.FileMode, written time.Time) string {
	t.Helper()
	dir := t.TempDir()
	programs := map[string]string{}
	for _, arch := range []string{"amd64", "arm64"} {
		programs[arch] = filepath.Join(dir, "program-"+arch)
		if err := os.WriteFile(programs[arch], []byte("a program for "+arch), mode); err != nil {
			t.Fatal(err)
		}
		if err := os.Chtimes(programs[arch], written, written); err != nil {
			t.Fatal(err)
		}
	}
	image, err := assemble(dir, programs)
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(dir, "image.tar")
	if _, err := writeArchive(file, image); err != nil {
		t.Fatal(err)
	}
	return file
}

// The image does not depend on the folder, the time or the umask.
func TestSameImageAnywhere(t *testing.T) {
	one, err := os.ReadFile(archive(t, 0o755, time.Now()))
	if err != nil {
		t.Fatal(err)
	}
	other, err := os.ReadFile(archive(t, 0o700, time.Unix(1e9, 0)))
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(one, other) {
		t.Error("the same programs resulted in different archives")
	}
}

func TestReaderKeepsItsArchive(t *testing.T) {
	file := archive(t, 0o755, time.Now())
	earlier, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	reader, err := os.Open(file)
	if err != nil {
		t.Fatal(err)
	}
	defer reader.Close()
	next, err := assemble(t.TempDir(), map[string]string{"amd64": "main.go"})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := writeArchive(file, next); err != nil {
		t.Fatal(err)
	}
	if got, err := io.ReadAll(reader); err != nil || !bytes.Equal(got, earlier) {
		t.Errorf("the archive has changed under its reader: %v", err)
	}
	if got, err := os.ReadFile(file); err != nil || bytes.Equal(got, earlier) {
		t.Errorf("the archive was not replaced: %v", err)
	}
}

func TestImage(t *testing.T) {
	store, err := oci.NewFromTar(wait.Context(t), archive(t, 0o755, time.Now()))
	if err != nil {
		t.Fatal(err)
	}
	read := func(d ocispec.Descriptor) []byte {
		t.Helper()
		raw, err := content.FetchAll(wait.Context(t), store, d)
		if err != nil {
			t.Fatal(err)
		}
		return raw
	}
	platform := &ocispec.Platform{OS: "linux", Architecture: "arm64"}
	_, raw, err := oras.FetchBytes(wait.Context(t), store, name(), oras.FetchBytesOptions{FetchOptions: oras.FetchOptions{ResolveOptions: oras.ResolveOptions{TargetPlatform: platform}}})
	if err != nil {
		t.Fatal(err)
	}
	var manifest ocispec.Manifest
	if err := json.Unmarshal(raw, &manifest); err != nil {
		t.Fatal(err)
	}
	var image ocispec.Image
	if err := json.Unmarshal(read(manifest.Config), &image); err != nil {
		t.Fatal(err)
	}
	if got := image.Config; !cmp.Equal(got.Entrypoint, []string{"/shoal"}) || got.User != "65532:65532" || got.Labels[ocispec.AnnotationVersion] != charts.Version() {
		t.Errorf("the configuration is %+v", got)
	}
	modes, contents := map[string]int64{}, map[string]string{}
	for _, l := range manifest.Layers {
		unpack(t, read(l), modes, contents)
	}
	want := map[string]int64{
		"etc/": 0o755, "etc/passwd": 0o644, "etc/ssl/": 0o755, "etc/ssl/certs/": 0o755, "etc/ssl/certs/ca-certificates.crt": 0o644,
		"tmp/": 0o1777, "shoal": 0o755,
	}
	if diff := cmp.Diff(want, modes); diff != "" {
		t.Errorf("files and modes (-want +got):\n%s", diff)
	}
	if got := contents["shoal"]; got != "a program for arm64" {
		t.Errorf("/shoal is %q", got)
	}
	if n := strings.Count(contents["etc/ssl/certs/ca-certificates.crt"], "BEGIN CERTIFICATE"); n < 50 {
		t.Errorf("the image has only %d certificate authorities", n)
	}
}

func unpack(t *testing.T, layer []byte, modes map[string]int64, contents map[string]string) {
	t.Helper()
	z, err := gzip.NewReader(bytes.NewReader(layer))
	if err != nil {
		t.Fatal(err)
	}
	for r := tar.NewReader(z); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			return
		}
		if err != nil {
			t.Fatal(err)
		}
		raw, err := io.ReadAll(r)
		if err != nil {
			t.Fatal(err)
		}
		modes[h.Name], contents[h.Name] = h.Mode, string(raw)
	}
}

// The registry has exactly the image of the archive.
func TestPush(t *testing.T) {
	server, err := registryserver.New(registryserver.Config{})
	if err != nil {
		t.Fatal(err)
	}
	var run errgroup.Group
	run.Go(func() error { return server.Run(t.Context()) })
	t.Cleanup(func() { // t.Context() has ended by now
		if err := run.Wait(); err != nil {
			t.Error(err)
		}
	})
	t.Setenv("DOCKER_CONFIG", t.TempDir())
	file := archive(t, 0o755, time.Now())
	reference := server.Addr().String() + "/mine/shoal:test"
	pushed, err := push(wait.Context(t), file, reference, false)
	if err != nil {
		t.Fatal(err)
	}
	repo, err := registry.Open(reference, registry.Config{PlainHTTP: true})
	if err != nil {
		t.Fatal(err)
	}
	defer repo.Close()
	if got, err := repo.Resolve(wait.Context(t), "test"); err != nil || got.Digest.String() != pushed {
		t.Errorf("the registry has %v, %v; want %s", got.Digest, err, pushed)
	}
	if _, err := push(wait.Context(t), file, server.Addr().String()+"/mine/shoal", false); err == nil || !strings.Contains(err.Error(), "add one") {
		t.Errorf("push without a tag: %v", err)
	}
}
