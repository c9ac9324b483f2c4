package hub

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	apimeta "k8s.io/apimachinery/pkg/api/meta"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/testkit/modelhubtest"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/signaturetest"
	"github.com/shoal-project/shoal/internal/testkit/tier"
)

// signedName returns a packed name with a signature of each form.
func (s *site) signedName() *v1alpha1.ModelDistribution {
	md, key := s.apply(s.named(modeluse.HuggingFace)), signaturetest.NewKey(s.t)
	key.Sign(s.t, s.store(md).Repo, digest.Digest(md.Status.Digest))
	key.SignLegacy(s.t, s.store(md).Repo, digest.Digest(md.Status.Digest))
	return md
}

// frees lets md's namespace need its room.
func (s *site) frees(md *v1alpha1.ModelDistribution) {
	s.t.Helper()
	s.annotate(md, v1alpha1.IdleAnnotation, v1alpha1.IdleRoomNeeded)
	s.isFreed(md)
}

func (s *site) isFreed(md *v1alpha1.ModelDistribution) {
	s.t.Helper()
	if md.Status.Phase != v1alpha1.PhaseIdle || md.Status.Bytes != 0 {
		s.t.Fatalf("%+v", md.Status)
	}
	if image := md.Status.Recorded.Digest; image != "" {
		s.stores(md, image, false)
	}
}

// needsRefresh checks that Pods wait for the lost files of a revision, until a person asks for the present one.
func (s *site) needsRefresh(md *v1alpha1.ModelDistribution, lost, present string) {
	s.t.Helper()
	s.restart()
	s.settle(md)
	s.refuses(md, "run shoal refresh --namespace prod "+md.Name+". The revision was "+lost)
	if c := apimeta.FindStatusCondition(md.Status.Conditions, v1alpha1.ConditionSourceResolved); c.Reason != conditions.ReasonNeedsRefresh {
		s.t.Fatalf("%+v", c)
	}
	s.annotate(md, v1alpha1.RefreshAnnotation, "after "+lost)
	s.has(md, present, "")
}

func (s *site) wakes(md *v1alpha1.ModelDistribution) { s.annotate(md, v1alpha1.IdleAnnotation, "") }

func TestIdleModel(t *testing.T) {
	s := newSite(t)
	first := s.commit("a")
	md := s.signedName()
	s.commit("b")
	s.frees(md)
	s.restart()
	s.settle(md)
	s.source.Restrict(siteModel, modelhubtest.Gated) // that is no reason for other files
	s.wakes(md)
	s.refuses(md, "gated")
	s.source.Restrict(siteModel, modelhubtest.Public)
	s.settle(md)
	s.has(md, first, "")
	s.hasSignatures(md, first, 2)

	s.frees(md)
	s.loseCluster()
	md = s.apply(s.named(modeluse.HuggingFace))
	s.hasSignatures(md, first, 2)

	s.frees(md)
	present := s.source.Squash(siteModel)
	s.wakes(md)
	s.needsRefresh(md, first, present)

	image := md.Status.Digest
	s.frees(md)
	present = s.source.Squash(siteModel) // the files stay the same
	if s.wakes(md); md.Status.Digest != image {
		t.Errorf("want the image %s: %+v", image, md.Status)
	}
	s.has(md, present, "")
	s.frees(md)
	s.leavesNothing(md)
}

// TestNewChecksSpareAPackedModel: an earlier release has packed files that a new model must not have.
func TestNewChecksSpareAPackedModel(t *testing.T) {
	s := newSite(t)
	first := s.source.Commit(siteModel, map[string][]byte{"model-00001-of-00002.bin": {0x80, 2}})
	md := s.named(modeluse.HuggingFace)
	md.Spec.ModelSource.AllowIncomplete = true
	md = s.apply(md)
	md.Spec.ModelSource.AllowIncomplete = false
	s.frees(md)
	s.wakes(md)
	s.has(md, first, "")
}

// TestTimeFreesNoImage: a workload scales from zero while its source is down, also after a restore.
func TestTimeFreesNoImage(t *testing.T) {
	s := newSite(t)
	first := s.commit("a")
	md := s.apply(s.named(modeluse.HuggingFace))
	s.annotate(md, v1alpha1.IdleAnnotation, v1alpha1.IdleUnused)
	s.has(md, first, "")
	s.loseCluster()
	md.Spec.MaxBytes = new(int64) // without a Pod, it gets no room
	restored := s.apply(md)
	s.stores(restored, md.Status.Digest, true)
	s.source.Restrict(siteModel, modelhubtest.Private)
	restored.Spec.MaxBytes = nil
	s.wakes(restored)
	s.has(restored, first, "its source cannot be read")
}

// TestPodAtEachIdleStep: a Pod arrives, and the hub restarts, while the model is being freed.
func TestPodAtEachIdleStep(t *testing.T) {
	tier.Slow(t)
	for steps := range 4 {
		t.Run(fmt.Sprint(steps), func(t *testing.T) {
			s := newSite(t)
			first := s.commit("a")
			md := s.signedName()
			s.commit("b")
			md.Annotations[v1alpha1.IdleAnnotation] = v1alpha1.IdleRoomNeeded
			must(t, s.client.Update(t.Context(), md))
			for range steps {
				s.step(md)
			}
			s.restart()
			s.wakes(md)
			s.stores(md, md.Status.Digest, true)
			s.hasSignatures(md, first, 2)
		})
	}
}

func TestLastCopyIsNotFreed(t *testing.T) {
	for why, change := range map[string]func(*site, *v1alpha1.ModelDistribution){
		"no branch, tag or commit": func(s *site, _ *v1alpha1.ModelDistribution) { s.source.Squash(siteModel) },
		"gated":                    func(s *site, _ *v1alpha1.ModelDistribution) { s.source.Restrict(siteModel, modelhubtest.Gated) },
		"preloaded": func(_ *site, md *v1alpha1.ModelDistribution) {
			md.Spec.Targets.Clusters.PreloadConfig = &v1alpha1.PreloadConfig{}
		},
	} {
		t.Run(why, func(t *testing.T) {
			s := newSite(t)
			s.commit("a")
			second := s.commit("b")
			md := s.apply(s.named(modeluse.HuggingFace))
			change(s, md)
			if s.annotate(md, v1alpha1.IdleAnnotation, v1alpha1.IdleRoomNeeded); !strings.Contains(md.Status.NotFreed, why) {
				t.Errorf("%+v", md.Status)
			}
			s.has(md, second, "")
		})
	}
}

// archived is a bucket that lists one object, and does not send it.
type archived struct {
	commit
	object string
}

func (a archived) OpenHead(ctx context.Context, name string) (io.ReadCloser, error) {
	if name == a.object {
		return nil, errors.New("the object is archived")
	}
	return a.commit.OpenHead(ctx, name)
}

// TestArchivedObjectKeepsImage: even the smallest of many files counts.
func TestArchivedObjectKeepsImage(t *testing.T) {
	s := newSite(t)
	files := commit{"z", map[string][]byte{"small": []byte("s")}}
	for i := range 300 {
		files.files[fmt.Sprint("file", i)] = []byte("larger")
	}
	md := s.apply(s.inBucket("prod", "m", files))
	s.folders["m"] = archived{files, "small"}
	if s.annotate(md, v1alpha1.IdleAnnotation, v1alpha1.IdleRoomNeeded); !strings.Contains(md.Status.NotFreed, "archived") {
		t.Errorf("%+v", md.Status)
	}
	s.has(md, files.Revision(), "")
}

// TestDamagedSourceImageKeepsImage: a registry can lose any part of an image, and keep its index.
func TestDamagedSourceImageKeepsImage(t *testing.T) {
	s, dir := newSite(t), t.TempDir()
	server, err := registryserver.New(registryserver.Config{Dir: dir})
	must(t, err)
	t.Cleanup(concurrent.Start(t.Context(), func(ctx context.Context) { server.Run(ctx) }))
	s.commit("a")
	from := s.version(modeluse.HuggingFace)
	from.Spec.Targets.Registries = []v1alpha1.RegistryTarget{{
		Host: server.Addr().String(), Namespace: "models", Insecure: true, Options: v1alpha1.RegistryOptions{Type: v1alpha1.RegistryGeneric},
	}}
	from = s.apply(from)
	md := s.named(modeluse.HuggingFace)
	md.Spec.ModelSource = v1alpha1.ModelSource{Image: &v1alpha1.ImageSource{Reference: from.Status.Registries[0].Reference, Insecure: true}}
	md = s.apply(md)
	repo := s.store(md).Repo
	root, err := repo.Resolve(t.Context(), md.Status.Digest)
	must(t, err)
	parts, err := publish.ListParts(t.Context(), repo, root)
	must(t, err)
	for _, part := range parts {
		hex := part.Digest.Encoded()
		file := filepath.Join(dir, "docker/registry/v2/blobs/sha256", hex[:2], hex, "data")
		must(t, os.Rename(file, file+".lost"))
		if s.annotate(md, v1alpha1.IdleAnnotation, v1alpha1.IdleRoomNeeded); !strings.Contains(md.Status.NotFreed, "its source has lost") {
			t.Fatalf("without the %s: %+v", part.MediaType, md.Status)
		}
		s.wakes(md)
		s.has(md, root.Digest.String(), "")
		must(t, os.Rename(file+".lost", file))
	}
	s.frees(md)
}

func TestIdleBucket(t *testing.T) {
	s := newSite(t)
	s.commit("a")
	md, first := s.apply(s.named(modeluse.S3)), s.bucket.Revision()
	s.annotate(md, v1alpha1.IdleAnnotation, v1alpha1.IdleUnused)
	s.has(md, first, "")
	s.frees(md)
	s.wakes(md)
	s.has(md, first, "")

	s.leaveRoom(weightsSize / 2)
	other := s.version(modeluse.HuggingFace)
	other.Namespace = "other"
	s.annotate(md, v1alpha1.IdleAnnotation, v1alpha1.IdleUnused)
	s.refuses(s.apply(other), "there is room for")
	s.settle(md)
	s.isFreed(md)
	s.leaveRoom(1 << 30)

	s.commit("b")
	s.wakes(md)
	second := s.bucket.Revision()
	s.needsRefresh(md, first, second)
	s.commit("c")
	s.annotate(md, v1alpha1.IdleAnnotation, v1alpha1.IdleRoomNeeded)
	s.has(md, second, "")
}

// TestRefreshWhileIdle: the name moves at once, and nothing is packed before the next Pod.
func TestRefreshWhileIdle(t *testing.T) {
	s := newSite(t)
	first := s.commit("a")
	md := s.signedName()
	s.frees(md)
	second := s.commit("b")
	for _, step := range [][2]string{{"1", second}, {"undo-2", first}, {"3", second}} {
		if s.annotate(md, v1alpha1.RefreshAnnotation, step[0]); md.Status.Revision != step[1] || md.Status.Phase != v1alpha1.PhaseIdle {
			t.Fatalf("after %s: %+v", step[0], md.Status)
		}
	}
	s.commit("c")
	s.wakes(md)
	s.has(md, second, "")
	s.annotate(md, v1alpha1.RefreshAnnotation, "undo-4")
	s.hasSignatures(md, first, 2)
	s.leavesNothing(md)
}
