package hub

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"

	apimeta "k8s.io/apimachinery/pkg/api/meta"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/record"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/signature"
	"github.com/shoal-project/shoal/internal/testkit/signaturetest"
	"github.com/shoal-project/shoal/internal/testkit/tier"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
)

// upload is a folder in a bucket without checksums. Each upload has ETags of its own.
type upload struct {
	files map[string][]byte
	etag  string
	// archived is an object that is listed, and not sent.
	archived string
	opened   atomic.Int64
}

func (u *upload) List(context.Context) (all []model.File, _ error) {
	for name, content := range u.files {
		all = append(all, model.File{Path: name, Size: int64(len(content)), Checksum: "etag:" + u.etag + name})
	}
	return all, nil
}

func (u *upload) Open(ctx context.Context, name string, offset int64, _ readahead.Caller) (io.ReadCloser, error) {
	u.opened.Add(1)
	return u.open(name, offset)
}

func (u *upload) OpenHead(_ context.Context, name string) (io.ReadCloser, error) {
	return u.open(name, 0)
}

func (u *upload) open(name string, offset int64) (io.ReadCloser, error) {
	if name == u.archived {
		return nil, errors.New("the object is archived")
	}
	return io.NopCloser(bytes.NewReader(u.files[name][offset:])), nil
}

// shards returns so many files of one size. All of them depend on the letter.
func shards(letter string, count int) map[string][]byte {
	files := map[string][]byte{}
	for i := range count {
		files[fmt.Sprintf("part-%04d.bin", i)] = fmt.Appendf(nil, "\x80%s%04d", letter, i)
	}
	return files
}

// upload overwrites the folder of s.named(modeluse.S3) and s.version(modeluse.S3).
func (s *site) upload(files map[string][]byte) *upload {
	u := &upload{files: maps.Clone(files), etag: rand.Text()}
	s.folders[s.named(modeluse.S3).Spec.ModelSource.S3.Path] = u
	return u
}

// isSameAs checks that md has the image of an earlier state.
func (s *site) isSameAs(md, before *v1alpha1.ModelDistribution) {
	s.t.Helper()
	if s.has(md, md.Status.Revision, ""); md.Status.Digest != before.Status.Digest {
		s.t.Fatalf("want the image %s: %+v", before.Status.Digest, md.Status)
	}
}

// loseImage deletes the image of md, and with alsoRecord everything that the registry knows about it.
func (s *site) loseImage(md *v1alpha1.ModelDistribution, alsoRecord bool) {
	s.t.Helper()
	must(s.t, s.packer.DeleteTags(s.t.Context(), md.Namespace, []registries.Location{registries.BuiltInLocation(md)}))
	if alsoRecord {
		must(s.t, s.store(md).Remove(s.t.Context()))
	}
	s.stores(md, md.Status.Digest, false)
}

// TestSameFilesUploadedAgain: however the image was lost, new ETags give the digest that was signed.
func TestSameFilesUploadedAgain(t *testing.T) {
	for name, again := range map[string]func(*site, *v1alpha1.ModelDistribution) *v1alpha1.ModelDistribution{
		"deleted and applied again": func(s *site, md *v1alpha1.ModelDistribution) *v1alpha1.ModelDistribution {
			s.deleteAndLose(md)
			return s.apply(s.version(modeluse.S3))
		},
		"restored from a backup": func(s *site, md *v1alpha1.ModelDistribution) *v1alpha1.ModelDistribution {
			s.loseImage(md, true)
			s.loseCluster()
			return s.apply(md)
		},
		"the registry is lost": func(s *site, md *v1alpha1.ModelDistribution) *v1alpha1.ModelDistribution {
			s.loseImage(md, true)
			s.restart()
			s.settle(md)
			return md
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t)
			s.upload(shards("a", 3))
			before := s.apply(s.version(modeluse.S3))
			s.upload(shards("a", 3))
			s.isSameAs(again(s, before.DeepCopy()), before)
		})
	}
}

// TestManyFilesUploadedAgain: their content is too long for the annotation, and the registry has it.
func TestManyFilesUploadedAgain(t *testing.T) {
	tier.Slow(t)
	s := newSite(t)
	s.upload(shards("a", 3000))
	before := s.apply(s.version(modeluse.S3))
	if r := record.Annotated(before); r == nil || len(r.Contents) > 0 {
		t.Fatalf("%.300s", before.Annotations[v1alpha1.RecordAnnotation])
	}
	s.deleteAndLose(before)
	s.upload(shards("a", 3000))
	s.isSameAs(s.apply(s.version(modeluse.S3)), before)
}

// TestNameUploadedAgain: a refresh, an undo and a Pod after an idle time all get the same image.
func TestNameUploadedAgain(t *testing.T) {
	s := newSite(t)
	s.cfg.UndoTime = 0
	s.upload(shards("a", 3))
	md := s.apply(s.named(modeluse.S3))
	before := md.DeepCopy()
	again := s.upload(shards("a", 3))
	s.annotate(md, v1alpha1.RefreshAnnotation, "1")
	s.annotate(md, v1alpha1.RefreshAnnotation, "2")
	if s.isSameAs(md, before); len(md.Status.Earlier) > 0 || again.opened.Load() != 3 {
		t.Fatalf("two refreshes have read %d files: %+v", again.opened.Load(), md.Status)
	}

	s.upload(shards("a", 3))
	s.frees(md)
	s.upload(shards("a", 3))
	s.wakes(md)
	s.isSameAs(md, before)

	s.upload(shards("b", 3))
	s.annotate(md, v1alpha1.RefreshAnnotation, "3")
	s.stores(md, before.Status.Digest, false)
	s.upload(shards("a", 3))
	s.annotate(md, v1alpha1.RefreshAnnotation, "undo-4")
	s.isSameAs(md, before)
}

// TestSquashedHistory: another commit with the same files is the same version.
func TestSquashedHistory(t *testing.T) {
	s := newSite(t)
	s.commit("b")
	s.commit("a")
	before := s.apply(s.version(modeluse.HuggingFace))
	md := before.DeepCopy()
	s.source.Squash(siteModel)
	s.loseImage(md, true)
	s.restart()
	s.settle(md)
	s.isSameAs(md, before)
	s.deleteAndLose(md)
	s.isSameAs(s.apply(s.version(modeluse.HuggingFace)), before)
}

// TestOtherFilesOfSameSize: the refusal reads a few of them once, and stores nothing.
func TestOtherFilesOfSameSize(t *testing.T) {
	s := newSite(t)
	s.upload(shards("a", 40))
	md := s.apply(s.version(modeluse.S3))
	s.deleteAndLose(md)
	other, stored := s.upload(shards("b", 40)), s.stored()
	s.refuses(s.apply(s.version(modeluse.S3)), `.bin" differs`)
	if opened := other.opened.Load(); opened > 8 || s.stored() != stored {
		t.Errorf("%d files were read, and %d bytes stored", opened, s.stored()-stored)
	}
}

// TestRecordWithoutContent: a record of release 0.5.0 gets its content while the image is there. Without
// the image, new ETags are refused.
func TestRecordWithoutContent(t *testing.T) {
	for _, hasImage := range []bool{true, false} {
		t.Run(fmt.Sprint(hasImage), func(t *testing.T) {
			s := newSite(t)
			s.upload(shards("a", 3))
			before := s.apply(s.version(modeluse.S3))
			s.loseCluster()
			must(t, s.store(before).Write(t.Context(), record.Of(before)))
			if hasImage {
				s.delete(s.apply(s.version(modeluse.S3)))
			}
			s.loseImage(before, false)
			s.upload(shards("a", 3))
			if md := s.apply(s.version(modeluse.S3)); hasImage {
				s.isSameAs(md, before)
			} else {
				s.refuses(md, "the source has changed")
			}
		})
	}
}

// TestHubSignsFilesUploadedAgain: the source gives the digest, so the hub may sign it.
func TestHubSignsFilesUploadedAgain(t *testing.T) {
	s := newSite(t)
	s.upload(shards("a", 3))
	md := s.apply(s.version(modeluse.S3))
	key, err := signature.LoadSigner([]byte(signaturetest.NewKey(t).Private), nil)
	must(t, err)
	s.cfg.Signing = &Signing{Key: key, Namespaces: []string{"prod"}, Sources: []string{"s3://Acme/* endpoint=" + s.source.HuggingFace}}
	for want, letter := range []string{"b", "a"} {
		s.upload(shards(letter, 3))
		s.restart()
		s.settle(md)
		s.hasSignatures(md, md.Status.Revision, want)
	}
}

// TestDeleteEndsRefusedVersion: that takes the policy Delete, and no other object that needs the record.
func TestDeleteEndsRefusedVersion(t *testing.T) {
	for _, where := range []string{"built-in", "own"} {
		t.Run(where, func(t *testing.T) {
			s := newSite(t)
			inGit := s.version(modeluse.S3)
			inGit.Spec.Targets.Clusters = nil
			if where == "own" {
				inGit.Spec.Targets.Registries = newSigningHub(t, "").md.Spec.Targets.Registries[:1]
			}
			s.upload(shards("a", 3))
			md := s.apply(inGit)
			registries.SetDefaultRegistry(md)
			must(t, s.packer.DeleteTags(t.Context(), md.Namespace, registries.Locations(&md.Spec)))
			s.loseCluster()
			s.loseLayers(md)
			s.upload(shards("b", 4))
			ending, twin := inGit.DeepCopy(), inGit.DeepCopy()
			ending.Spec.DeletionPolicy, twin.Name = v1alpha1.DeletionDelete, "twin"
			twin = s.apply(twin)
			for _, next := range []*v1alpha1.ModelDistribution{inGit, ending} {
				md = s.apply(next)
				s.refuses(md, "this version was the image")
				s.delete(md)
			}
			s.delete(twin)
			md = s.apply(ending)
			s.refuses(md, "this version was the image")
			s.delete(md)
			if md = s.apply(inGit); !apimeta.IsStatusConditionTrue(md.Status.Conditions, v1alpha1.ConditionReady) {
				t.Fatalf("%+v", md.Status)
			}
		})
	}
}

// loseLayers lets the first registry of md forget its untagged image.
func (s *site) loseLayers(md *v1alpha1.ModelDistribution) {
	if at := onlyLocation(md); !builtInUse(md).isOwn(at) {
		repo, err := s.packer.Registries.OpenForDeletion(s.t.Context(), md.Namespace, at)
		must(s.t, err)
		defer repo.Close()
		if desc, err := repo.Resolve(s.t.Context(), md.Status.Digest); err == nil {
			must(s.t, repo.Delete(s.t.Context(), desc))
		}
		return
	}
	s.stores(md, md.Status.Digest, false)
}

// TestDeleteKeepsRecordOfImage: an object that was never packed does not end a version that has its image.
func TestDeleteKeepsRecordOfImage(t *testing.T) {
	s := newSite(t)
	first, inGit := s.commit("a"), s.version(modeluse.HuggingFace)
	s.apply(inGit)
	s.loseCluster()
	s.commit("b")
	paused := inGit.DeepCopy()
	paused.Spec.Paused, paused.Spec.DeletionPolicy = true, v1alpha1.DeletionDelete
	s.delete(s.apply(paused))
	s.has(s.apply(inGit), first, "differs now")
}

// TestEndpointChangedInPlace: a version is Ready with a mirror and with a silent endpoint, but not with another hub.
func TestEndpointChangedInPlace(t *testing.T) {
	s := newSite(t)
	s.commit("a")
	inGit := s.version(modeluse.HuggingFace)
	inGit.Spec.Targets.Clusters = nil
	md := s.apply(inGit)
	hub, err := url.Parse(s.source.HuggingFace)
	must(t, err)
	mirror := httptest.NewServer(httputil.NewSingleHostReverseProxy(hub))
	defer mirror.Close()
	other, _ := s.otherHub(md)
	for _, c := range []struct {
		endpoint       v1alpha1.Endpoint
		isReady        bool
		text, recorded string
	}{
		{other.Spec.ModelSource.HuggingFace.Endpoint, false, "which the new one lacks", s.source.HuggingFace},
		{v1alpha1.Endpoint(s.source.HuggingFace), true, "", s.source.HuggingFace},
		{v1alpha1.Endpoint(s.source.HuggingFace + "/nothing"), true, "may have other files", s.source.HuggingFace},
		{v1alpha1.Endpoint(mirror.URL), true, "", mirror.URL},
	} {
		md.Spec.ModelSource.HuggingFace.Endpoint = c.endpoint
		md.Generation++
		must(t, s.client.Update(t.Context(), md))
		for step := range 6 {
			if step == 3 {
				s.restart()
			}
			s.step(md)
			isReady := apimeta.IsStatusConditionTrue(md.Status.Conditions, v1alpha1.ConditionReady)
			if isAsking := step == 0 && !isReady; isReady != c.isReady && !isAsking {
				t.Fatalf("%s, step %d: %+v", c.endpoint, step, md.Status)
			}
		}
		resolved := apimeta.FindStatusCondition(md.Status.Conditions, v1alpha1.ConditionSourceResolved)
		if recorded := record.Annotated(md).Endpoint(); !strings.Contains(resolved.Message, c.text) || recorded != c.recorded {
			t.Fatalf("%s: the record names %s: %s", c.endpoint, recorded, resolved.Message)
		}
	}
}

// TestEndpointChangedAsPackingEnds: whenever the change comes, the files of the first hub are not Ready under it.
func TestEndpointChangedAsPackingEnds(t *testing.T) {
	for steps := 1; steps <= 3; steps++ {
		t.Run(fmt.Sprint(steps), func(t *testing.T) {
			s := newSite(t)
			first, inGit := s.commit("a"), s.version(modeluse.HuggingFace)
			inGit.Spec.Targets.Clusters = nil
			md := s.create(inGit)
			for range steps {
				s.step(md)
			}
			other, _ := s.otherHub(md)
			other.Generation++
			must(t, s.client.Update(t.Context(), other))
			if s.settle(md); isReady(md) && md.Status.Revision == first {
				t.Fatalf("%+v", md.Status)
			}
		})
	}
}
