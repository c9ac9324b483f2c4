package main

import (
	"bytes"
	"context"
	"encoding/pem"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"
	"golang.org/x/crypto/x509roots/fallback/bundle"

	"github.com/shoal-project/shoal/charts"
	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/internal/oci/containerimage"
)

// build writes an image for the platforms to an archive, and prints its digest.
func build(ctx context.Context, say io.Writer, archive string, platforms []string) error {
	dir, err := os.MkdirTemp("", "shoal-image-*")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	programs := map[string]string{}
	for _, p := range platforms {
		system, arch, _ := strings.Cut(p, "/")
		if system != "linux" || arch == "" || strings.Contains(arch, "/") {
			return fmt.Errorf("platform %q: want one such as linux/amd64", p)
		}
		programs[arch] = filepath.Join(dir, "shoal-"+arch)
		if err := compile(ctx, arch, programs[arch]); err != nil {
			return fmt.Errorf("%s: %w", p, err)
		}
	}
	image, err := assemble(dir, programs)
	if err != nil {
		return err
	}
	root, err := writeArchive(archive, image)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(say, "%s@%s for %s is in %s\n", name(), root, strings.Join(platforms, ", "), archive)
	return err
}

// writeArchive replaces the archive in one step, because a node may be importing the earlier one.
func writeArchive(archive string, image containerimage.Index) (digest.Digest, error) {
	var content bytes.Buffer
	root, err := image.WriteTar(&content, name())
	if err != nil {
		return "", err
	}
	if err := os.MkdirAll(filepath.Dir(archive), 0o755); err != nil {
		return "", err
	}
	return root.Digest, disk.WriteFileNoSync(archive, content.Bytes(), 0o644)
}

// compile builds the command shoal. The result names its commit, and does not depend on the folder or the machine.
func compile(ctx context.Context, arch, out string) error {
	cmd := exec.CommandContext(ctx, "go", "build", "-trimpath", "-buildvcs=auto", "-ldflags=-s -w -buildid=", "-o", out, "./cmd/shoal")
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0", "GOOS=linux", "GOARCH="+arch, "GOFLAGS=", "GOEXPERIMENT=", "GOAMD64=v1", "GOARM64=v8.0")
	cmd.Stdout, cmd.Stderr = os.Stderr, os.Stderr
	return cmd.Run()
}

// users is /etc/passwd of the image: its default user, and root, which peers run as.
const users = `root:x:0:0:root:/:/sbin/nologin
shoal:x:65532:65532:shoal:/tmp:/sbin/nologin
`

// assemble returns the image for programs, which maps each architecture to the path of its binary. It writes the other
// files of the image to dir, which must exist until the image is written.
func assemble(dir string, programs map[string]string) (containerimage.Index, error) {
	base := containerimage.Files{"tmp/": ""}
	for name, content := range map[string]string{"etc/passwd": users, "etc/ssl/certs/ca-certificates.crt": authorities()} {
		base[name] = filepath.Join(dir, filepath.Base(name))
		if err := os.WriteFile(base[name], []byte(content), 0o644); err != nil {
			return nil, err
		}
	}
	var all containerimage.Index
	for _, arch := range slices.Sorted(maps.Keys(programs)) {
		all = append(all, containerimage.Image{
			Arch: arch, Entrypoint: []string{"/shoal"}, User: "65532:65532", Gzip: true,
			Layers: []containerimage.Files{base, {"shoal": programs[arch]}},
			Labels: map[string]string{
				"org.opencontainers.image.title":       "Shoal",
				"org.opencontainers.image.description": "Delivers AI models to the nodes of Kubernetes clusters",
				"org.opencontainers.image.version":     charts.Version(),
				"org.opencontainers.image.source":      "https://github.com/shoal-project/shoal",
				"org.opencontainers.image.licenses":    "Apache-2.0",
			},
		})
	}
	return all, nil
}

// authorities returns Mozilla's certificate authorities from a Go module, and not those of the machine, so that the image is the same
// everywhere. Mozilla trusts some of them only for older certificates. A PEM file cannot express this, and Linux distributions
// include them nevertheless.
func authorities() string {
	var out strings.Builder
	for root := range bundle.Roots() {
		out.Write(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: root.Certificate}))
	}
	return out.String()
}
