package main

import (
	"context"
	"net/http/httptest"
	"os"

	"github.com/shoal-project/shoal/internal/testkit/s3store"
)

// bucketFile has the objects and multipart uploads of a built-in registry's bucket.
const bucketFile = "bucket.json"

func bucketFlags(store *httptest.Server) []string {
	return []string{"--bucket", "s3://models/shoal", "--bucket-endpoint", store.URL}
}

// writeBucket is writeVolume for a registry in a bucket.
func (r *region) writeBucket(ctx context.Context) error {
	bucket := s3store.New()
	store := httptest.NewServer(bucket)
	defer store.Close()
	if err := r.writeBuiltIn(ctx, bucketFlags(store)); err != nil {
		return err
	}
	saved, err := bucket.Save()
	if err != nil {
		return err
	}
	return os.WriteFile(r.Path(bucketFile), saved, 0o644)
}

// openBucket is openVolume for a registry in a bucket.
func (r *region) openBucket(ctx context.Context) error {
	saved, err := os.ReadFile(r.Path(bucketFile))
	if err != nil {
		return err
	}
	bucket, err := s3store.Load(saved)
	if err != nil {
		return err
	}
	store := httptest.NewServer(bucket)
	defer store.Close()
	return r.openBuiltIn(ctx, bucketFlags(store))
}
