package controlplane

import (
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"oras.land/oras-go/v2"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/testkit/buckettest"
	"github.com/shoal-project/shoal/internal/testkit/s3test"
	"github.com/shoal-project/shoal/internal/testkit/tier"
)

// TestSources: the same model from an S3 store, from an artifact of oras, and from a PVC that is created later.
func TestSources(t *testing.T) {
	tier.Long(t)
	s := newJobSurroundings(t)
	files := modelFiles(1, 1<<20)
	store := s3test.New(s3test.Config{Keys: map[string]buckettest.Key{"minio": {Secret: "minio123"}}})
	server := httptest.NewServer(store)
	defer server.Close()
	volume := t.TempDir()
	for name, content := range files {
		store.Put("models", "qwen/v1/"+name, s3test.Bytes(content))
		at := filepath.Join(volume, "run-42", "final", name)
		if err := os.MkdirAll(filepath.Dir(at), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(at, content, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	s.server.secret(t, "minio", "Opaque", map[string]string{"AWS_ACCESS_KEY_ID": "minio", "AWS_SECRET_ACCESS_KEY": "minio123"})
	k := newKubelet(s)
	k.claims["checkpoints"] = volume
	s.start(k.inJobs...)
	create := func(name string, source v1alpha1.ModelSource) {
		s.server.create(t, theSample(t, name, func(md *v1alpha1.ModelDistribution) {
			md.Spec.ModelName, md.Spec.ModelSource = v1alpha1.ModelName(name), source
		}))
	}

	create("s3", v1alpha1.ModelSource{S3: &v1alpha1.S3Source{Region: "us-east-1", Bucket: "models", Path: "qwen/v1", Endpoint: v1alpha1.Endpoint(server.URL), Secret: "minio"}})
	k.run(k.job())
	fromStore := s.server.until(t, "s3", "Synced", isTrue(v1alpha1.ConditionSynced))
	s.holds(hangzhou, "qwen/s3", "v1", files)

	artifacts := s.open(hangzhou, "others/model")
	var layers []ocispec.Descriptor
	for name, content := range files {
		layer, err := oras.PushBytes(within(t), artifacts, "application/octet-stream", content)
		if err != nil {
			t.Fatal(err)
		}
		layer.Annotations = map[string]string{ocispec.AnnotationTitle: name}
		layers = append(layers, layer)
	}
	pushed, err := oras.PackManifest(within(t), artifacts, oras.PackManifestVersion1_1, "application/vnd.example.model", oras.PackManifestOptions{Layers: layers})
	if err != nil {
		t.Fatal(err)
	}
	create("artifact", v1alpha1.ModelSource{Image: &v1alpha1.ImageSource{Reference: hangzhou + "/others/model@" + pushed.Digest.String(), Secret: "push-secret"}})
	k.run(k.job())
	fromArtifact := s.server.until(t, "artifact", "Synced", isTrue(v1alpha1.ConditionSynced))
	s.holds(hangzhou, "qwen/artifact", "v1", files)
	if fromArtifact.Status.Revision != pushed.Digest.String() {
		t.Errorf("the artifact's revision is %s, want %s", fromArtifact.Status.Revision, pushed.Digest)
	}

	create("volume", v1alpha1.ModelSource{PVC: &v1alpha1.PVCSource{ClaimName: "checkpoints", Path: "/run-42/final"}})
	s.server.until(t, "volume", "the missing claim", func(md *v1alpha1.ModelDistribution) bool {
		_, _, message := conditionOf(md, v1alpha1.ConditionSourceResolved)
		return strings.Contains(message, "there is no PersistentVolumeClaim checkpoints in namespace default")
	})
	_, err = k.client.CoreV1().PersistentVolumeClaims("default").Create(within(t), &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Name: "checkpoints"},
		Spec: corev1.PersistentVolumeClaimSpec{
			AccessModes: []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce},
			Resources:   corev1.VolumeResourceRequirements{Requests: corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Gi")}},
		},
	}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	k.run(k.job())
	fromVolume := s.server.until(t, "volume", "Synced", isTrue(v1alpha1.ConditionSynced))
	s.holds(hangzhou, "qwen/volume", "v1", files)
	if fromStore.Status.Revision == "" || fromVolume.Status.Revision == "" {
		t.Errorf("revisions %q and %q", fromStore.Status.Revision, fromVolume.Status.Revision)
	}
}
