package server

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/oci/sigformat"
)

// node is a tiny blob, manifest or index, with all that it lists.
type node struct {
	ocispec.Descriptor
	content  []byte
	children []node
}

func newNode(mediaType string, content []byte, children ...node) node {
	desc := ocispec.Descriptor{MediaType: mediaType, Digest: digest.FromBytes(content), Size: int64(len(content))}
	return node{desc, content, children}
}

// manifestOf returns a manifest with a layer for each text. All have the same config.
func manifestOf(layers ...string) node {
	blobs := []node{newNode(ocispec.MediaTypeImageConfig, []byte("{}"))}
	m := ocispec.Manifest{
		Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: ocispec.MediaTypeImageManifest,
		Config: blobs[0].Descriptor,
	}
	for _, text := range layers {
		layer := newNode(ocispec.MediaTypeImageLayer, []byte(text))
		blobs, m.Layers = append(blobs, layer), append(m.Layers, layer.Descriptor)
	}
	raw, _ := json.Marshal(m)
	return newNode(m.MediaType, raw, blobs...)
}

// imageOf returns an index of such a manifest.
func imageOf(layers ...string) node {
	m := manifestOf(layers...)
	raw, _ := json.Marshal(ocispec.Index{
		Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: ocispec.MediaTypeImageIndex,
		Manifests: []ocispec.Descriptor{m.Descriptor},
	})
	return newNode(ocispec.MediaTypeImageIndex, raw, m)
}

// signatureOf returns a stand-in for the signature of an image, and its tag.
func signatureOf(image node) (tag string, signature node) {
	return sigformat.Tag(image.Digest), manifestOf("signs " + image.Digest.String())
}

// all returns n and what it leads to.
func (n node) all() []node {
	all := []node{n}
	for _, child := range n.children {
		all = append(all, child.all()...)
	}
	return all
}

func (n node) path() string {
	if n.children == nil {
		return "/blobs/" + n.Digest.String()
	}
	return "/manifests/" + n.Digest.String()
}

// imageClient speaks the protocol of registries. It repeats no request, and repairs nothing.
type imageClient struct {
	t      *testing.T
	url    string
	client *http.Client
}

// hub returns a client with the hub's rights.
func (f *fixture) hub() *imageClient {
	transport := &http.Transport{TLSClientConfig: f.as("hub").TLS}
	f.t.Cleanup(transport.CloseIdleConnections)
	return &imageClient{f.t, "https://" + f.addr, &http.Client{Transport: transport}}
}

var errUnknown = errors.New("status 404")

// do sends a request to a URL, or to a path below /v2/.
func (c *imageClient) do(method, to string, body node) (*http.Response, []byte, error) {
	if !strings.Contains(to, "://") {
		to = c.url + "/v2/" + to
	}
	req, err := http.NewRequestWithContext(c.t.Context(), method, to, bytes.NewReader(body.content))
	must(c.t, err)
	req.Header.Set("Content-Type", body.MediaType)
	req.Header.Set("Accept", ocispec.MediaTypeImageIndex+","+ocispec.MediaTypeImageManifest)
	resp, err := c.client.Do(req)
	if err != nil {
		return nil, nil, err
	}
	defer resp.Body.Close()
	raw, err := io.ReadAll(resp.Body)
	if resp.StatusCode == http.StatusNotFound {
		err = fmt.Errorf("%s %s: %w", method, to, errUnknown)
	} else if resp.StatusCode >= 300 {
		err = fmt.Errorf("%s %s: %s: %s", method, to, resp.Status, raw)
	}
	return resp, raw, err
}

func (c *imageClient) call(method, to string) error {
	_, _, err := c.do(method, to, node{})
	return err
}

func (c *imageClient) reserve(repository, tag string) error {
	return c.call("PUT", repository+"/_shoal/reservations/"+tag+"?bytes=1")
}

func (c *imageClient) release(repository, tag string) error {
	return c.call("DELETE", repository+"/_shoal/reservations/"+tag)
}

func (c *imageClient) tag(repository, tag string, n node) error {
	_, _, err := c.do("PUT", repository+"/manifests/"+tag, n)
	return err
}

func (c *imageClient) untag(repository, tag string) error {
	return c.call("DELETE", repository+"/manifests/"+tag)
}

// sendChildren sends what n lists, or mounts it from another repository. Like oras, it takes a
// manifest that exists for complete.
func (c *imageClient) sendChildren(repository, from string, n node) error {
	for _, child := range n.children {
		err := c.call("HEAD", repository+child.path())
		if errors.Is(err, errUnknown) {
			err = c.send(repository, from, child)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (c *imageClient) send(repository, from string, n node) error {
	if n.children != nil {
		if err := c.sendChildren(repository, from, n); err != nil {
			return err
		}
		return c.tag(repository, n.Digest.String(), n)
	}
	resp, _, err := c.do("POST", repository+"/blobs/uploads/?from="+from+"&mount="+n.Digest.String(), node{})
	if err == nil && resp.StatusCode != http.StatusCreated {
		_, _, err = c.do("PUT", resp.Header.Get("Location")+"&digest="+n.Digest.String(), n)
	}
	return err
}

// push writes a whole image.
func (c *imageClient) push(repository, tag string, n node) node {
	c.t.Helper()
	must(c.t, c.reserve(repository, tag))
	must(c.t, c.sendChildren(repository, "", n))
	must(c.t, c.tag(repository, tag, n))
	must(c.t, c.release(repository, tag))
	return n
}

// read compares each byte of n and its children. It names no tag, so the registry learns of none.
func (c *imageClient) read(repository string, n node) error {
	for _, part := range n.all() {
		_, raw, err := c.do("GET", repository+part.path(), node{})
		if err != nil {
			return err
		}
		if !bytes.Equal(raw, part.content) {
			return fmt.Errorf("%s%s has other bytes", repository, part.path())
		}
	}
	return nil
}
