package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"path/filepath"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	registryclient "github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/testkit/testbed/regiontest"
)

const (
	// images are the ordinary images that containerd pulls.
	images = 6
	// layer is the size of an image's only layer, in bytes.
	layer = 6 << 20
	// patience is how long the client waits for an answer before it asks the registry itself.
	patience = 30 * time.Second
)

func imageName(i int) string { return fmt.Sprintf("images/app-%d", i) }

// pushImages pushes the ordinary images.
func (s *soak) pushImages(ctx context.Context) error {
	for i := range images {
		repo, err := registryclient.Open(s.region.registry+"/"+imageName(i)+":1", registryclient.Config{PlainHTTP: true})
		if err != nil {
			return err
		}
		defer repo.Close()
		push := func(mediaType string, content []byte) (ocispec.Descriptor, error) {
			desc := ocispec.Descriptor{MediaType: mediaType, Digest: digest.FromBytes(content), Size: int64(len(content))}
			return desc, repo.Push(ctx, desc, bytes.NewReader(content))
		}
		data := make([]byte, layer)
		_, _ = rand.NewChaCha8([32]byte{byte(i), 1}).Read(data) // never fails
		m := ocispec.Manifest{Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: ocispec.MediaTypeImageManifest}
		blob, err1 := push(ocispec.MediaTypeImageLayer, data)
		m.Layers = []ocispec.Descriptor{blob}
		var err2 error
		m.Config, err2 = push(ocispec.MediaTypeImageConfig, fmt.Appendf(nil, `{"architecture":"amd64","os":"linux","author":"%d"}`, i))
		raw, err3 := json.Marshal(m)
		desc := ocispec.Descriptor{MediaType: m.MediaType, Digest: digest.FromBytes(raw), Size: int64(len(raw))}
		if err := errors.Join(err1, err2, err3, repo.PushReference(ctx, desc, bytes.NewReader(raw), "1")); err != nil {
			return err
		}
	}
	return nil
}

// pullImages pulls images like containerd does, on one node after the other.
func (s *soak) pullImages(ctx context.Context) {
	for pause(ctx, 2*time.Second) {
		n, i := s.region.nodes[rand.IntN(len(s.region.nodes))], rand.IntN(images)
		way, err := s.endpoint(n)
		if err == nil {
			err = pull(ctx, way, s.region.registry, imageName(i))
		}
		if wrong, ok := errors.AsType[*wrongBytesError](err); ok && s.isHarmed(n, wrong.want) {
			s.count("images that came wrong, because a file was damaged on that disk")
			err = pull(ctx, way, s.region.registry, imageName(i)) // as the kubelet does
		}
		if wrong, ok := errors.AsType[*wrongBytesError](err); ok {
			s.fail("the endpoint of %s gave %s whole, but wrong: %w", n.host.Name, imageName(i), wrong)
			return
		}
		if ctx.Err() != nil {
			return
		}
		if err == nil {
			s.count("images pulled through Shoal")
			continue
		}
		s.log("pull of %s on %s: %v", imageName(i), n.host.Name, err)
		direct := way
		direct.url, direct.client = "http://"+s.region.registry, &http.Client{Timeout: patience, Transport: &http.Transport{DialContext: n.host.Dial, DisableKeepAlives: true}}
		if err := pull(ctx, direct, s.region.registry, imageName(i)); err != nil {
			s.count("images that neither Shoal nor the registry gave")
		} else {
			s.count("images pulled from the registry, because Shoal did not answer")
		}
	}
}

// allServe pulls an image through each node.
func (s *soak) allServe(ctx context.Context) error {
	for i, n := range s.region.nodes {
		way, err := s.endpoint(n)
		if err == nil {
			err = pull(ctx, way, s.region.registry, imageName(i%images))
		}
		if err != nil {
			return fmt.Errorf("containerd cannot pull through %s: %w", n.host.Name, err)
		}
	}
	return nil
}

// way is the URL at which a container runtime reaches a registry, and the HTTP client for it.
type way struct {
	client *http.Client
	url    string
}

// endpoint reads the address of the node's endpoint from hosts.toml, like containerd.
func (s *soak) endpoint(n *daemon) (way, error) {
	hosts := filepath.Join(s.region.path(n.host.Name, "certs.d"), s.region.registry, "hosts.toml")
	url, transport, err := regiontest.ReadHosts(hosts)
	if err != nil {
		return way{}, err
	}
	transport.DialContext, transport.DisableKeepAlives = n.host.Dial, true
	return way{url: url, client: &http.Client{Timeout: patience, Transport: transport}}, nil
}

// wrongBytesError means that a complete download has another digest.
type wrongBytesError struct{ want, got digest.Digest }

// Error implements error.
func (e *wrongBytesError) Error() string { return fmt.Sprintf("%s has digest %s", e.want, e.got) }

// pull reads an image by its tag.
func pull(ctx context.Context, w way, registry, repository string) error {
	raw, err := w.get(ctx, registry, repository, "manifests/1", "")
	if err != nil {
		return err
	}
	var m ocispec.Manifest
	if err := json.Unmarshal(raw, &m); err != nil {
		return err
	}
	for _, blob := range append(m.Layers, m.Config) {
		if _, err := w.get(ctx, registry, repository, "blobs/"+blob.Digest.String(), blob.Digest); err != nil {
			return err
		}
	}
	return nil
}

// get reads what has a digest, if it is given.
func (w way) get(ctx context.Context, registry, repository, path string, want digest.Digest) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, fmt.Sprintf("%s/v2/%s/%s?ns=%s", w.url, repository, path, registry), http.NoBody)
	if err != nil {
		return nil, err
	}
	req.Header.Set("Accept", ocispec.MediaTypeImageManifest+", */*")
	resp, err := w.client.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s: %s: %.300s", path, resp.Status, body)
	}
	if got := digest.FromBytes(body); want != "" && got != want {
		return nil, &wrongBytesError{want, got}
	}
	return body, nil
}
