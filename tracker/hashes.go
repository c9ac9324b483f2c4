package tracker

import (
	"io"
	"math"
	"net/http"
	"strconv"
	"sync"

	lru "github.com/hashicorp/golang-lru/v2"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/tracker/wire"
)

// maxHashUploads is how many hash layers may be uploaded concurrently. Until a layer is verified, it may need three
// times wire.MaxHashLayer in memory.
const maxHashUploads = 2

// hashCache contains the most recently used hash layers, up to a total size. Nodes get them from here faster than from the
// registry.
type hashCache struct {
	limit   int64
	uploads chan struct{} // limits concurrent uploads
	layers  *lru.Cache[hashID, []byte]

	mu   sync.Mutex // held while layers are added or removed
	size int64
}

// hashID identifies a hash layer: the layer depends only on the pieces root and the size of the blob.
type hashID struct {
	root model.Hash
	size int64
}

func newHashCache(limit int64) *hashCache {
	layers, _ := lru.New[hashID, []byte](math.MaxInt) // add limits the bytes instead of the number
	return &hashCache{limit: limit, uploads: make(chan struct{}, maxHashUploads), layers: layers}
}

// get returns a hash layer in its binary form, or nil.
func (c *hashCache) get(id hashID) []byte {
	raw, _ := c.layers.Get(id)
	return raw
}

// add adds a verified hash layer, and removes the least recently used ones beyond the limit. It returns the total size.
func (c *hashCache) add(id hashID, raw []byte) int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.layers.Contains(id) && int64(len(raw)) <= c.limit {
		c.layers.Add(id, raw)
		c.size += int64(len(raw))
	}
	for c.size > c.limit {
		_, oldest, _ := c.layers.RemoveOldest()
		c.size -= int64(len(oldest))
	}
	return c.size
}

// getHashes handles GET /v1/hashes/{key}?size=.
func (s *Server) getHashes(w http.ResponseWriter, r *http.Request, _ caller) error {
	id, err := hashIDFromRequest(r)
	if err != nil {
		return err
	}
	raw := s.hashes.get(id)
	if raw == nil {
		s.metrics.hashLookups.WithLabelValues("miss").Inc()
		return refuse(http.StatusNotFound, "no hash layer of this blob is kept here: read it from the registry, then put it here")
	}
	s.metrics.hashLookups.WithLabelValues("hit").Inc()
	return writeBody(w, http.StatusOK, "application/octet-stream", raw)
}

// putHashes handles PUT /v1/hashes/{key}?size=.
func (s *Server) putHashes(w http.ResponseWriter, r *http.Request, _ caller) error {
	id, err := hashIDFromRequest(r)
	if err != nil {
		return err
	}
	want := (id.size + model.HashLayerPiece - 1) / model.HashLayerPiece * int64(len(model.Hash{}))
	switch {
	case want > wire.MaxHashLayer || want > s.hashes.limit:
		return refuse(http.StatusRequestEntityTooLarge, "hash layer of %d bytes is too long to be kept here: nodes read it from the registry", want)
	case r.ContentLength >= 0 && r.ContentLength != want:
		return refuse(http.StatusBadRequest, "hash layer has %d bytes, a blob of %d bytes needs %d", r.ContentLength, id.size, want)
	case s.hashes.get(id) != nil:
		w.WriteHeader(http.StatusNoContent)
		return nil
	}
	select {
	case s.hashes.uploads <- struct{}{}:
		defer func() { <-s.hashes.uploads }()
	case <-r.Context().Done():
		return r.Context().Err()
	}
	raw, err := readHashes(w, r, want)
	if err != nil {
		return err
	}
	if _, err := model.ParseHashLayer(raw, id.root, id.size); err != nil {
		return refuse(http.StatusBadRequest, "%v: send the layer of %d-byte pieces of the blob that the key names", err, model.HashLayerPiece)
	}
	s.metrics.hashBytes.Set(float64(s.hashes.add(id, raw)))
	w.WriteHeader(http.StatusNoContent)
	return nil
}

// readHashes reads a body of at most want bytes. model.ParseHashLayer later refuses a shorter one.
func readHashes(w http.ResponseWriter, r *http.Request, want int64) ([]byte, error) {
	if err := limitBodyTime(w); err != nil {
		return nil, err
	}
	raw, err := io.ReadAll(http.MaxBytesReader(w, r.Body, want))
	if err != nil {
		return nil, refuseBody(err, refuse(http.StatusBadRequest, "hash layer ended after %d of %d bytes: send it again", len(raw), want))
	}
	return raw, nil
}

func hashIDFromRequest(r *http.Request) (hashID, error) {
	key, err := keyFromPath(r)
	if err != nil {
		return hashID{}, err
	}
	size, err := strconv.ParseInt(r.URL.Query().Get("size"), 10, 64)
	if err != nil {
		return hashID{}, refuse(http.StatusBadRequest, "size %.40q: want the blob's size in bytes", r.URL.Query().Get("size"))
	}
	return hashID{root: key.Root, size: size}, checkSize(size)
}
