package hub

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"oras.land/oras-go/v2"

	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/sigformat"
	"github.com/shoal-project/shoal/internal/testkit/registrytest"
)

// TestRetirementLosesNothing: a leftover goes only after all that is attached to it was copied.
func TestRetirementLosesNothing(t *testing.T) {
	t.Parallel()
	h, o, ctx := newSigningHub(t, ""), observe(image, succeeded, succeeded), t.Context()
	o.packed, o.locations = h.push(h.main, "first", "v1"), registries.Locations(&h.md.Spec)
	leftover := h.repository("leftover")
	packed, err := model.Resolve(ctx, leftover, h.push(h.main, "leftover", "v1").String())
	must(t, err)
	attach := func(options oras.PackManifestOptions, tags ...string) []string {
		desc, err := oras.PackManifest(ctx, leftover, oras.PackManifestVersion1_1, "text/plain", options)
		must(t, err)
		for _, tag := range tags {
			must(t, leftover.Tag(ctx, desc, tag))
		}
		return append(tags, desc.Digest.String())
	}
	prefix, large := sigformat.ListTag(o.packed), map[string]string{"a": strings.Repeat("a", 70<<10)}
	attached := append(
		attach(oras.PackManifestOptions{}, prefix+".att", prefix+".sbom", sigformat.Tag(packed.Manifest.Digest)),
		attach(oras.PackManifestOptions{Subject: &packed.Index, ManifestAnnotations: large})...)

	var readable atomic.Bool
	host := registrytest.Front(t, h.host, registrytest.Rewrite(func(r *http.Request, answer *httptest.ResponseRecorder) {
		if strings.HasSuffix(r.URL.Path, "/tags/list") {
			answer.Header().Del("Content-Length")
			answer.Body.Reset()
			answer.Body.WriteString(`{"tags":["v1"]}`)
		} else if strings.HasSuffix(r.URL.Path, ".sig") && !readable.Load() {
			answer.Code = http.StatusUnauthorized
		}
	}))
	o.builtIn.enabled, o.builtIn.isLeftover = true, true
	o.builtIn.location = registries.Location{Host: host, Repository: "leftover", Insecure: true}
	retiresAfterCopy := func() bool {
		h.observeSignatures(h.md, &o)
		o.registries[0].signatures = h.updateSignatures(ctx, h.md, o, 0)
		return canRetire(o)
	}
	if retiresAfterCopy() {
		t.Error("it is deleted although a tag cannot be read")
	}
	readable.Store(true)
	if o.builtIn.signingKey = "key"; retiresAfterCopy() {
		t.Error("it is deleted while shoal sign runs")
	}
	o.builtIn.signingKey = ""
	if h.observeSignatures(h.md, &o); canRetire(o) {
		t.Error("it is deleted before the new signature is copied")
	}
	if !retiresAfterCopy() {
		t.Errorf("it stays: %v", o.registries[0].signatures.copyErr)
	}
	for _, reference := range attached {
		if _, err := h.repository("first").Resolve(ctx, reference); err != nil {
			t.Error(err)
		}
	}
}
