package tracker

import (
	"slices"
	"testing"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/tracker/client"
)

func TestHashes(t *testing.T) {
	const layer = 16 * 32 // bytes of the hash layer of testSize
	r := newRegion(t, Config{HashCacheBytes: 2 * layer})
	c := r.client()
	put := func(b blob) {
		t.Helper()
		if err := c.PutHashes(wait.Context(t), b.key, b.size, b.layer); err != nil {
			t.Fatal(err)
		}
	}
	kept := func(b blob) bool {
		t.Helper()
		got, err := c.Hashes(wait.Context(t), b.key, b.size)
		if err != nil && !client.IsNotFound(err) {
			t.Fatal(err)
		}
		if err == nil && !slices.Equal(got, b.layer) {
			t.Fatalf("hash layer of %s came back changed", b.key)
		}
		return err == nil
	}
	one, two, three := newBlob(t, 1, testSize), newBlob(t, 2, testSize), newBlob(t, 3, testSize)
	if kept(one) {
		t.Fatal("the tracker has a hash layer that nobody uploaded")
	}
	put(one)
	put(one)
	put(two)
	if !kept(one) || !kept(two) {
		t.Fatal("the cache does not contain both layers, although there is space")
	}
	kept(one) // now it is the most recently used
	put(three)
	if kept(two) || !kept(one) || !kept(three) {
		t.Fatal("the cache did not remove the least recently used layer")
	}
	// A layer that does not match the root of the key is refused.
	lie := blob{key: two.key, size: two.size, layer: slices.Clone(three.layer)}
	if err := c.PutHashes(wait.Context(t), lie.key, lie.size, lie.layer); err == nil {
		t.Fatal("a wrong hash layer was accepted")
	}
	lie.layer[0] = model.Hash{1}
	if err := c.PutHashes(wait.Context(t), three.key, lie.size, lie.layer); err != nil {
		t.Fatalf("an upload of a layer that is in the cache already failed: %v", err)
	}
	if kept(two) || !kept(three) {
		t.Fatal("a wrong layer changed the cache")
	}
}
