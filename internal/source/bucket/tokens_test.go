package bucket_test

import (
	"cmp"
	"fmt"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/cloud"
	"github.com/shoal-project/shoal/internal/source/azure"
	"github.com/shoal-project/shoal/internal/source/bucket"
	"github.com/shoal-project/shoal/internal/source/gcs"
	"github.com/shoal-project/shoal/internal/source/oss"
	"github.com/shoal-project/shoal/internal/source/s3"
	"github.com/shoal-project/shoal/internal/testkit/azuretest"
	"github.com/shoal-project/shoal/internal/testkit/buckettest"
	"github.com/shoal-project/shoal/internal/testkit/cloudtest"
	"github.com/shoal-project/shoal/internal/testkit/gcstest"
	"github.com/shoal-project/shoal/internal/testkit/osstest"
	"github.com/shoal-project/shoal/internal/testkit/s3test"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// sourceOf returns a private bucket with one file, in the cloud of an identity of package cloudtest.
func sourceOf(t *testing.T, identity string, faults *buckettest.Switch) (*bucket.Source, error) {
	cfg := bucket.Config{Bucket: "models", Path: "m"}
	cfg.Retry = buckettest.NewClient("").Retry
	keys := map[string]buckettest.Key{cloudtest.KeyID: {Secret: cloudtest.Secret, Token: cloudtest.Token}}
	switch identity {
	case "IRSA":
		t.Setenv("AWS_MAX_ATTEMPTS", "1")
		store := s3test.New(s3test.Config{Keys: keys})
		store.Put("models", "m/a", s3test.Bytes(nil))
		return s3.NewFromEnv(t.Context(), s3.Config{Config: cfg, Transport: cloudtest.Transport(t, store)})
	case "RRSA":
		store := osstest.New(osstest.Config{Keys: keys})
		store.Put("models", "m/a", osstest.Bytes(nil))
		return oss.NewFromEnv(oss.Config{Config: cfg, Region: "cn-hangzhou", Transport: cloudtest.Transport(t, store)})
	case "AKS":
		store := &azuretest.Server{Faults: faults.Find}
		store.Put("models", "m/a", azuretest.Bytes(nil))
		return azure.New(azure.Config{
			Config: cfg, Account: azuretest.Account,
			Role: cloud.UserRole(new(cloud.Azure)), Transport: cloudtest.Transport(t, store),
		})
	}
	store := &gcstest.Server{Faults: faults.Find}
	store.Put("models", "m/a", gcstest.Bytes(nil))
	return gcs.NewFromEnv(gcs.Config{Config: cfg, Transport: cloudtest.Transport(t, store)})
}

func TestTokenServiceFails(t *testing.T) {
	for _, identity := range []string{"IRSA", "RRSA", "AKS", "Google key"} {
		t.Run(identity, func(t *testing.T) {
			services := cloudtest.Start(t, identity)
			source, err := sourceOf(t, identity, new(buckettest.Switch))
			if err != nil {
				t.Fatal(err)
			}
			services.Outage.Store(buckettest.Forever)
			_, err = source.List(wait.Context(t))
			if text := fmt.Sprint(err); !strings.Contains(text, "token service fails") || !strings.Contains(text, "4 tries") {
				t.Errorf("during the outage: %v", err)
			}
			services.Outage.Store(3)
			if _, err := source.List(wait.Context(t)); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestRefusedTokenIsReplaced(t *testing.T) {
	for _, identity := range []string{"AKS", "Google key"} {
		t.Run(identity, func(t *testing.T) {
			services, faults := cloudtest.Start(t, identity), new(buckettest.Switch)
			source, err := sourceOf(t, identity, faults)
			if err != nil {
				t.Fatal(err)
			}
			_, first := source.List(wait.Context(t))
			services.Requests.Store(0)
			faults.Set(buckettest.Lists(1, buckettest.Refuse(401, "")))
			_, err = source.List(wait.Context(t))
			if err := cmp.Or(first, err); err != nil || services.Requests.Load() == 0 {
				t.Errorf("%d requests for a new token: %v", services.Requests.Load(), err)
			}
		})
	}
}
