package controlplane

import (
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/testkit/azuretest"
	"github.com/shoal-project/shoal/internal/testkit/buckettest"
	"github.com/shoal-project/shoal/internal/testkit/cloudtest"
	"github.com/shoal-project/shoal/internal/testkit/gcstest"
)

// TestGCSAndAzure: the hub and its Jobs read GCS with a workload identity, and Azure with a Secret.
func TestGCSAndAzure(t *testing.T) {
	s := newJobSurroundings(t)
	files := modelFiles(1, 1<<20)
	inGCS, inAzure := new(gcstest.Server), new(azuretest.Server)
	for name, content := range files {
		inGCS.Put("models", "v1/"+name, gcstest.Bytes(content))
		inAzure.Put("models", "v1/"+name, azuretest.Bytes(content))
	}
	gcs := &v1alpha1.GCSSource{Bucket: "models", Path: "v1", Endpoint: v1alpha1.Endpoint(buckettest.Serve(t, inGCS))}
	azure := &v1alpha1.AzureBlobSource{
		Account: azuretest.Account, Container: "models", Path: "v1", Secret: "azure",
		Endpoint: v1alpha1.Endpoint(buckettest.Serve(t, inAzure)),
	}
	s.server.secret(t, "azure", "Opaque", map[string]string{"AZURE_STORAGE_KEY": azuretest.Key})
	metadata := buckettest.Serve(t, &cloudtest.Server{Life: time.Hour})
	s.podEnv = []string{"GCE_METADATA_HOST=" + strings.TrimPrefix(metadata, "http://")}
	object := func(name string, source v1alpha1.ModelSource) *v1alpha1.ModelDistribution {
		return theSample(t, name, func(md *v1alpha1.ModelDistribution) {
			md.Spec.ModelName, md.Spec.ModelSource = v1alpha1.ModelName(name), source
		})
	}
	stdout, stderr, code := newPlanner(s).run(t, object("plan", v1alpha1.ModelSource{AzureBlob: azure}))
	if code != 0 || !strings.Contains(stdout, "az://models/v1") {
		t.Errorf("shoal plan: %d\n%s%s", code, stdout, stderr)
	}

	k := newKubelet(s)
	var digests []string
	for _, packer := range [][]string{nil, k.inJobs} {
		h := s.start(append(packer, "--role-namespaces=default", "--role-endpoints="+string(gcs.Endpoint))...)
		for _, source := range []v1alpha1.ModelSource{{GCS: gcs}, {AzureBlob: azure}} {
			name := fmt.Sprint("model-", len(digests))
			s.server.create(t, object(name, source))
			if packer != nil {
				k.run(k.job())
			}
			md := s.server.until(t, name, "Synced", isTrue(v1alpha1.ConditionSynced))
			s.holds(hangzhou, "qwen/"+name, "v1", files)
			digests = append(digests, fmt.Sprint(md.Status.Digest))
		}
		h.end(syscall.SIGTERM)
	}
	if digests = slices.Compact(digests); len(digests) != 1 {
		t.Errorf("the digests differ: %s", digests)
	}
}
