package sources

import (
	"context"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/testkit/buckettest"
	"github.com/shoal-project/shoal/internal/testkit/s3test"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

func TestSourceInRegistryFolder(t *testing.T) {
	const own = "s3://models/infra/shoal/"
	for name, c := range map[string]struct {
		registry string
		endpoint v1alpha1.Endpoint
		bucket   v1alpha1.Bucket
		path     v1alpha1.Path
		refused  bool
	}{
		"the folder":             {own, "", "models", "infra/shoal", true},
		"below":                  {own, "", "models", "infra/shoal/docker", true},
		"a parent":               {own, "", "models", "infra", true},
		"the bucket":             {own, "", "models", "/", true},
		"case, slashes and dots": {own, "", "Models", "//a/../Infra/.//shoal/", true},
		"another host":           {own, "http://alias.test:9000", "models", "infra", true},
		"a virtual host":         {own, "models.store.test/infra", "models", "shoal", true},
		"in the endpoint":        {own, "store.test/a/../models/", "infra", "shoal", true},
		"it has all the bucket":  {"s3://models", "", "models", "qwen", true},
		"a sibling":              {own, "models.store.test", "models", "infra/shoal-2", false},
		"a shorter sibling":      {own, "", "models", "infra/sho", false},
		"another bucket":         {"s3://models", "models.store.test", "models-2", "", false},
		"a registry on a volume": {"", "", "models", "", false},
	} {
		for kind, s := range map[string]v1alpha1.ModelSource{
			"s3":  {S3: &v1alpha1.S3Source{Endpoint: c.endpoint, Bucket: c.bucket, Path: c.path}},
			"oss": {OSS: &v1alpha1.OSSSource{Endpoint: c.endpoint, Bucket: c.bucket, Path: c.path}},
			"gcs": {GCS: &v1alpha1.GCSSource{Endpoint: c.endpoint, Bucket: string(c.bucket), Path: c.path}},
		} {
			for _, registry := range []string{c.registry, strings.Replace(c.registry, "s3://", "oss://", 1)} {
				if err := CheckOutsideRegistry(&s, registry); (err != nil) != c.refused {
					t.Errorf("%s in %s, beside %s: %v", name, kind, registry, err)
				}
			}
		}
	}
}

// TestRegistryObjectsAreNoModel: this holds whatever the bucket is called.
func TestRegistryObjectsAreNoModel(t *testing.T) {
	const blob = "shoal/docker/registry/v2/blobs/sha256/ab/private/data"
	store := s3test.New(s3test.Config{Keys: map[string]buckettest.Key{"id": {Secret: "secret"}}})
	store.Put("alias", blob, s3test.Bytes([]byte("b")))
	store.Put("alias", "qwen/config.json", s3test.Bytes([]byte("{}")))
	front := httptest.NewServer(store)
	defer front.Close()
	secret := func(context.Context) (map[string][]byte, error) {
		return map[string][]byte{"AWS_ACCESS_KEY_ID": []byte("id"), "AWS_SECRET_ACCESS_KEY": []byte("secret")}, nil
	}
	for _, path := range []v1alpha1.Path{"qwen", "", "shoal", "shoal/docker/registry/v2/blobs", blob} {
		at := &v1alpha1.S3Source{Endpoint: v1alpha1.Endpoint(front.URL), Bucket: "alias", Path: path, Secret: "s"}
		source, err := Opener{}.Open(wait.Context(t), &v1alpha1.ModelSource{S3: at}, Scope{Secret: secret})
		if err != nil {
			t.Fatal(err)
		}
		files, err := source.List(wait.Context(t))
		source.(interface{ Close() }).Close()
		refused := err != nil && strings.Contains(err.Error(), "storage of a registry")
		if isModel := path == "qwen"; refused == isModel || (len(files) > 0) != isModel {
			t.Errorf("%q: %d files, %v", path, len(files), err)
		}
	}
}
