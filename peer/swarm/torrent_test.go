package swarm

import (
	"bytes"
	"testing"
)

func TestEachRootHasItsOwnSwarm(t *testing.T) {
	a, b := newBlob(t, testSize, 1), newBlob(t, testSize, 2)
	b.torrent.Digest = a.torrent.Digest // as in a manifest with a wrong root
	infoA, err := a.torrent.info()
	if err != nil {
		t.Fatal(err)
	}
	infoB, err := b.torrent.info()
	if err != nil {
		t.Fatal(err)
	}
	if bytes.Equal(infoA, infoB) || a.torrent.Key() == b.torrent.Key() {
		t.Error("two roots have the same swarm")
	}
}
