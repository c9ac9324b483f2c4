package hub

import (
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/testkit/signaturetest"
)

// retainedOf lets the hub look at md's image, and returns its RetainedImage or nil.
func (s *site) retainedOf(md *v1alpha1.ModelDistribution) *shoalv1alpha1.RetainedImage {
	s.t.Helper()
	_, err := s.reconcileRetained(s.t.Context(), imageRequest(registries.RetainedImageName(md)))
	must(s.t, err)
	found, err := s.retainedAs(s.t.Context(), s.client, registries.RetainedImageName(md))
	if must(s.t, err); len(found) == 0 {
		return nil
	}
	return found[0]
}

// deleteImage does what shoal delete-image does, and returns what is left.
func (s *site) deleteImage(md *v1alpha1.ModelDistribution) *shoalv1alpha1.RetainedImage {
	image := s.retainedOf(md)
	image.Spec.Delete = true
	must(s.t, s.client.Update(s.t.Context(), image))
	return s.retainedOf(md)
}

// deleteAndLose deletes md, and lets the registry lose the image, as if that had made room.
func (s *site) deleteAndLose(md *v1alpha1.ModelDistribution) {
	s.delete(md)
	s.loseImage(md, false)
	s.retainedOf(md)
}

// versionIn returns a person's object for a folder, which gets these files.
func (s *site) versionIn(namespace, folder string, units int) *v1alpha1.ModelDistribution {
	md := s.inBucket(namespace, folder, folderOf(folder, units))
	md.Name, md.Spec.ModelVersion, md.Spec.DeletionPolicy = folder+"-v1", "v1", v1alpha1.DeletionRetain
	return md
}

// fits applies a model of another namespace to a registry with half a unit of room.
func (s *site) fits(units int) bool {
	s.leaveRoom(unit / 2)
	md := s.apply(s.inBucket("other", "waiting", folderOf("waiting", units)))
	s.delete(md)
	return isPacked(md)
}

// TestRollbackAfterOverwrite: a bucket's folder changes before or after its version is deleted.
func TestRollbackAfterOverwrite(t *testing.T) {
	for name, isBefore := range map[string]bool{"before": true, "after": false} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t)
			inGit := s.versionIn("prod", "m", 2)
			md := s.apply(inGit)
			if isBefore {
				s.folders["m"] = folderOf("next", 2)
			}
			s.delete(md)
			if image := s.retainedOf(md); image.Namespace != "prod" || (image.Status.LastCopy != "") != isBefore {
				t.Fatalf("%+v", image)
			}
			s.folders["m"] = folderOf("next", 2)
			if s.restart(); s.fits(2) || !strings.Contains(s.retainedOf(md).Status.LastCopy, "the source has changed") {
				t.Fatalf("a last copy has made room: %+v", s.retainedOf(md))
			}
			if again := s.apply(inGit); again.Status.Digest != md.Status.Digest || s.retainedOf(md) != nil {
				t.Fatalf("%+v", again.Status)
			}
			s.stores(md, md.Status.Digest, true)
		})
	}
}

// TestRetainedImageMakesRoom: only as many go as needed, and their versions return with their signatures.
func TestRetainedImageMakesRoom(t *testing.T) {
	s := newSite(t)
	inGit := s.versionIn("prod", "large", 3)
	small, large := s.apply(s.versionIn("third", "small", 1)), s.apply(inGit)
	signaturetest.NewKey(t).Sign(t, s.store(large).Repo, digest.Digest(large.Status.Digest))
	s.delete(small)
	s.delete(large)
	if s.fits(5) || s.retainedOf(large) == nil {
		t.Fatal("an image has gone for a model that does not fit anyway")
	}
	s.leaveRoom(-unit / 2) // on a node's disk, others can take the room that the registry keeps free
	waiting := s.apply(s.inBucket("other", "waiting", folderOf("waiting", 2)))
	if !isPacked(waiting) || s.retainedOf(large) != nil || s.retainedOf(small) == nil {
		t.Fatalf("want only the small image: %+v", s.retainedOf(small))
	}
	s.stores(large, large.Status.Digest, false)
	s.leaveRoom(4 * unit)
	inGit.Spec.DeletionPolicy = v1alpha1.DeletionDelete
	again := s.apply(inGit)
	s.hasSignatures(again, large.Status.Revision, 1)
	s.leavesNothing(again)
}

// TestAnswerOutlastsSecret: without its Secret, a source cannot be asked again, so its last answer counts.
func TestAnswerOutlastsSecret(t *testing.T) {
	for name, isRepackable := range map[string]bool{"it had the files": true, "it had lost them": false} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t)
			key := &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: "prod", Name: "key"}}
			must(t, s.client.Create(t.Context(), key))
			md := s.versionIn("prod", "m", 2)
			md.Spec.ModelSource.S3.Secret = "key"
			if md = s.apply(md); !isRepackable {
				s.folders["m"] = folderOf("next", 2)
			}
			s.delete(md)
			must(t, s.client.Delete(t.Context(), key))
			s.folders["m"] = commit{}
			if s.restart(); s.fits(2) != isRepackable {
				t.Errorf("%+v", s.retainedOf(md))
			}
		})
	}
}

// TestCorrectedVersion: an object with other patterns gets the tag of a retained image, unless that is a last copy.
func TestCorrectedVersion(t *testing.T) {
	s := newSite(t)
	s.commit("a")
	inGit := s.version(modeluse.HuggingFace)
	first := s.apply(inGit)
	s.delete(first)
	inGit.Spec.ModelSource.Exclude = []v1alpha1.Glob{"*.txt"}
	second := s.apply(inGit)
	if s.has(second, first.Status.Revision, ""); second.Status.Digest == first.Status.Digest {
		t.Fatalf("%+v", second.Status)
	}
	s.delete(second)
	s.commit("b")
	present := s.source.Squash(siteModel)
	third := s.apply(s.version(modeluse.HuggingFace))
	s.refuses(third, "other content")
	s.stores(second, second.Status.Digest, true)
	s.deleteImage(second)
	s.settle(third)
	s.has(third, present, "")
}

// TestDeleteImage: that ends the version, also of a last copy, but waits for an object that copies the image.
func TestDeleteImage(t *testing.T) {
	s := newSite(t)
	inGit := s.versionIn("prod", "m", 1)
	md := s.apply(inGit)
	s.folders["m"] = folderOf("next", 1)
	s.delete(md)
	copied := s.versionIn("prod", "copy", 1)
	copied.Spec.ModelSource = v1alpha1.ModelSource{Image: &v1alpha1.ImageSource{Reference: md.Status.BuiltInImage}}
	copied = s.create(copied)
	if left := s.deleteImage(md); left == nil || !strings.Contains(left.Status.WaitsFor, "not packed yet") {
		t.Fatalf("%+v", left)
	}
	s.settle(copied)
	if s.restart(); s.retainedOf(md) != nil {
		t.Fatal("the image stays")
	}
	if tags, err := s.store(md).Repo.ListTags(t.Context()); len(tags) > 0 || err != nil {
		t.Fatalf("the repository has %q: %v", tags, err)
	}
	s.has(s.apply(inGit), folderOf("next", 1).Revision(), "")

	s.delete(copied)
	if s.fits(1) || s.retainedOf(copied).Status.LastCopy != errUploaded.Error() {
		t.Errorf("the copy is the last one: %+v", s.retainedOf(copied))
	}
}

// TestImagesOfLostCluster: they are listed, and only a person deletes them.
func TestImagesOfLostCluster(t *testing.T) {
	s := newSite(t)
	md := s.overwritten("m", 2)
	if s.retainedOf(md) != nil {
		t.Fatal("the image of an object counts as retained")
	}
	s.loseCluster()
	if image := s.retainedOf(md).Spec.Image; image.Digest != md.Status.Digest || image.Bytes < unit || s.fits(1) {
		t.Fatalf("%+v", image)
	}
	s.deleteImage(md)
	if tags, err := s.store(md).Repo.ListTags(t.Context()); len(tags) > 0 || err != nil {
		t.Fatalf("the repository has %q: %v", tags, err)
	}
}

// TestUploadAsksForRoom: the hub answers each request, and frees an image only if the upload then fits.
func TestUploadAsksForRoom(t *testing.T) {
	s := newSite(t)
	old := s.apply(s.versionIn("prod", "old", 2))
	s.delete(old)
	key, md := builtin.KeyOf("password"), s.versionIn("other", "upload", 1)
	md.Spec.ModelSource = v1alpha1.ModelSource{Image: &v1alpha1.ImageSource{Reference: registries.BuiltInLocation(md).Reference()}}
	md.Annotations = map[string]string{builtin.UploadAnnotation: key}
	md = s.apply(md)
	s.stores(old, old.Status.Digest, true)
	s.leaveRoom(unit / 2)
	for n, c := range []struct {
		units int64
		fits  bool
	}{{3, false}, {2, true}} {
		reserve := func() error { return s.store(md).Repo.Reserve(t.Context(), "v1", c.units*unit) }
		if err := reserve(); !builtin.IsFull(err) {
			t.Fatal(err)
		}
		want := v1alpha1.UploadRoom{Request: builtin.RoomRequest(key, n), MayFit: c.fits}
		s.annotate(md, builtin.RoomAnnotation, want.Request)
		if answer := md.Status.Upload.Room; answer == nil || *answer != want || (reserve() == nil) != c.fits {
			t.Fatalf("%d units: %+v", c.units, answer)
		}
		if (s.retainedOf(old) == nil) != c.fits {
			t.Fatalf("%d units: %+v", c.units, s.retainedOf(old))
		}
	}
}
