package firstobject

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/source"
)

func TestClusterReadsAStore(t *testing.T) {
	for name, value := range map[string]string{
		"AWS_REGION": "eu-west-1", "AWS_ENDPOINT_URL_S3": "", "AWS_ENDPOINT_URL": "http://minio:9000/", "AZURE_STORAGE_ACCOUNT": "acme",
	} {
		t.Setenv(name, value)
	}
	blobs := v1alpha1.ModelSource{AzureBlob: &v1alpha1.AzureBlobSource{Account: "acme", Container: "models", Path: "m", Secret: "key"}}
	for name, want := range map[string]v1alpha1.ModelSource{
		"s3://models/my m/": {S3: &v1alpha1.S3Source{
			Region: "eu-west-1", Bucket: "models", Path: "my m", Endpoint: "http://minio:9000", Secret: "key", PathStyle: true,
		}},
		"oss://models/m": {OSS: &v1alpha1.OSSSource{Region: "cn-beijing", Bucket: "models", Path: "m", Secret: "key"}},
		"gs://models":    {GCS: &v1alpha1.GCSSource{Bucket: "models", Secret: "key"}},
		"az://models/m":  blobs, "https://acme.blob.core.windows.net/models/m": blobs,
		"oci://r.example.com/m:v1": {Image: &v1alpha1.ImageSource{Reference: "r.example.com/m:v1", Secret: "key"}},
	} {
		opts := Options{Namespace: "default", Version: "v1", Secret: "key", Store: Store{OSSRegion: "cn-beijing", S3PathStyle: true}}
		md, err := New(name, opts)
		if err != nil {
			t.Fatal(name, err)
		}
		if diff := cmp.Diff(want, md.Spec.ModelSource); diff != "" {
			t.Errorf("%s: %s", name, diff)
		}
		opts.Secret = ""
		if md, err = New(name, opts); err != nil || !registries.IsUpload(md) {
			t.Errorf("without a flag, %s is no upload: %v", name, err)
		}
	}
}

func TestClusterReadsWithItsRole(t *testing.T) {
	opts := Options{Namespace: "default", Version: "v1", InCluster: true, Files: source.Globs{Exclude: []string{"*.md"}, OneCopy: true}}
	md, err := New("s3://models/m", opts)
	if err != nil {
		t.Fatal(err)
	}
	if s := md.Spec.ModelSource; s.S3.Secret != "" || s.Weights != v1alpha1.WeightsOne || len(s.Exclude) != 1 {
		t.Errorf("%+v", s)
	}
	t.Setenv("AZURE_STORAGE_ACCOUNT", "")
	for name, want := range map[string]string{
		"oss://models/m": "--oss-region", "az://models/m": "storage account", ".": "cannot read", "hf://a/b/folder": "--include",
		"https://acme.blob.core.windows.net/models/m?sig=SECRET": "put the login into a Secret",
	} {
		if _, err := New(name, opts); !strings.Contains(fmt.Sprint(err), want) || strings.Contains(fmt.Sprint(err), "SECRET") {
			t.Errorf("%s: %v", name, err)
		}
	}
}
