package busy

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/testkit/signaturetest"
	"github.com/shoal-project/shoal/internal/testkit/testbed/podvolume"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer"
	"github.com/shoal-project/shoal/peer/csi"
)

// BenchmarkSignedMounts measures the driver's answer for an inline volume. Each first mount has a model that neither node
// nor mirror knows. The models are tiny, so that the download does not hide the check. Two series without a rule show
// the noise.
func BenchmarkSignedMounts(b *testing.B) {
	const rounds, laterMounts = 25, 4
	formats := []string{"no-rule", "no-rule-again", "signed-bundle", "signed-tag", "signed-files"} // also the namespaces
	r, key := newRegion(b), signaturetest.NewKey(b)
	kubelet := b.TempDir()
	check(b, os.Mkdir(filepath.Join(kubelet, "pods"), 0o755))
	r.addNode("node", "--no-yield", "--kubelet-dir", kubelet,
		"--signature-policy", signaturetest.PolicyFile(b, signaturetest.Rule("enforce", "signed-*", key)))
	b.Cleanup(func() { check(b, csi.CloseView(filepath.Join(r.node("node").Dir, peer.MountedDir))) }) // the peer is killed
	first, later := map[string][]float64{}, map[string][]float64{}
	for round := range rounds {
		for i := range formats {
			format := formats[(round+i)%len(formats)]
			name := fmt.Sprint(format, "-", round)
			v := podvolume.Volume{Kubelet: kubelet, Name: name, Namespace: format, Image: r.pushSigned(name, format, key)}
			first[format] = append(first[format], timeMount(b, v))
			for range laterMounts {
				v.Name += "x"
				later[format] = append(later[format], timeMount(b, v))
			}
		}
	}
	middle := func(all []float64) float64 { return slices.Sorted(slices.Values(all))[len(all)/2] }
	for _, format := range formats {
		b.Logf("%-14s first %6.1f ms (%+.1f)   later %5.2f ms (ratio %.2f)", format,
			middle(first[format]), middle(first[format])-middle(first[formats[0]]),
			middle(later[format]), middle(later[format])/middle(later[formats[0]]))
	}
}

// timeMount returns the milliseconds of a mount, and removes it.
func timeMount(b *testing.B, v podvolume.Volume) float64 {
	began := time.Now()
	check(b, v.Mount(wait.Context(b)))
	took := time.Since(began)
	check(b, v.Unmount(wait.Context(b)))
	return took.Seconds() * 1000
}

// pushSigned pushes a model with a signature in this format, and returns its reference.
func (r *region) pushSigned(name, format string, key *signaturetest.Key) string {
	files, dir := map[string][]byte{}, r.b.TempDir()
	for i := range shards + smallFiles {
		files[fmt.Sprintf("file-%d.txt", i)] = fmt.Appendf(nil, "%s %16000d", name, i)
	}
	if format == "signed-files" {
		files["model.sig"] = key.ModelSig(r.b, files)
	} else {
		files["notes.txt"] = []byte(name) // all models have the same number of files
	}
	for file, content := range files {
		check(r.b, os.WriteFile(filepath.Join(dir, file), content, 0o644))
	}
	r.run("push", dir, r.reference(name), "--plain-http", "--state", r.Path("state"))
	repo, err := registry.Open(r.reference(name), registry.Config{PlainHTTP: true})
	check(r.b, err)
	defer repo.Close()
	image, err := repo.Resolve(wait.Context(r.b), name)
	check(r.b, err)
	switch format {
	case "signed-bundle":
		key.Sign(r.b, repo, image.Digest)
	case "signed-tag":
		key.SignLegacy(r.b, repo, image.Digest)
	}
	return r.reference(name)
}
