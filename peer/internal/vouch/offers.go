package vouch

import (
	"io"
	"log/slog"
	"maps"
	"net/http"
	"os"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/peer/internal/state"
)

// Offers are the models that a node hands on to its neighbours.
type Offers struct {
	Neighbours Neighbours
	Store      *store.Store
	Saved      state.Folder
	Verdicts   *state.Verdicts
	// Lend is called when a neighbour gets an answer. The node then has to join the model's swarms.
	Lend func(reference string)
	Log  *slog.Logger
}

// IDs returns the wire.ImageID of each model, sorted.
func (o *Offers) IDs() []string { return slices.Sorted(maps.Keys(o.all())) }

// offer is a model that the node hands on to its neighbours.
type offer struct {
	reference string
	manifest  digest.Digest
	layers    []store.Key
}

// all returns the available models that every node of the cluster may have, by wire.ImageID.
func (o *Offers) all() map[string]offer {
	layers := map[digest.Digest][]store.Key{}
	for _, m := range o.Store.Models() {
		layers[m.Digest] = m.Layers
	}
	all := map[string]offer{}
	for id, one := range o.Verdicts.Allowed() {
		if keys, available := layers[one.Manifest]; available {
			all[id] = offer{one.Reference, one.Manifest, keys}
		}
	}
	return all
}

// Handler answers the requests below Path. The metadata of an image names its pieces roots, which
// admit a node to its swarms. So it goes only to nodes of this cluster, and only for images of the desired set.
func (o *Offers) Handler() http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET "+Path+"{id}", o.serveOffer(func(r *http.Request, _ offer) (*os.File, error) {
		return o.Saved.OpenVoucher(r.PathValue("id"))
	}))
	mux.Handle("GET "+Path+"{id}/hashes/{digest}", o.serveOffer(o.openHashLayer))
	mux.Handle("GET "+Path+"{id}/signatures", o.serveOffer(func(_ *http.Request, offered offer) (*os.File, error) {
		return o.Saved.OpenSignatures(offered.manifest)
	}))
	return mux
}

// serveOffer checks who asks for which image, and then sends the file that open returns.
func (o *Offers) serveOffer(open func(*http.Request, offer) (*os.File, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if n := o.Neighbours; n.Identify != nil {
			if id, known := n.Identify(r); !known || !n.isNeighbour(id) {
				http.Error(w, "models are only for the nodes of this cluster: ask the mirror", http.StatusForbidden)
				return
			}
		}
		offered, ok := o.all()[r.PathValue("id")]
		if !ok || o.Saved.Dir == "" {
			http.Error(w, "this node does not vouch for the image: ask the mirror", http.StatusNotFound)
			return
		}
		file, err := open(r, offered)
		if err != nil {
			o.Log.Warn("cannot hand a model on to a neighbour", "reference", offered.reference, "error", err)
			http.Error(w, "this node does not have it: ask another one", http.StatusNotFound)
			return
		}
		defer file.Close()
		o.Lend(offered.reference)
		w.Header().Set("Content-Type", "application/octet-stream")
		_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(neighbourTimeout)) // every real connection has one
		_, _ = io.Copy(w, file)                                                              // the neighbour verifies what arrives
	}
}

func (o *Offers) openHashLayer(r *http.Request, offered offer) (*os.File, error) {
	i := slices.IndexFunc(offered.layers, func(key store.Key) bool { return key.Digest.String() == r.PathValue("digest") })
	if i < 0 {
		return nil, store.ErrNotFound
	}
	blob, err := o.Store.OpenBlob(r.Context(), offered.layers[i])
	if err != nil {
		return nil, err
	}
	file, err := blob.OpenHashLayer()
	if closeErr := blob.Close(); closeErr != nil { // the hash layer is right nevertheless
		o.Log.Error("cannot close a blob", "digest", offered.layers[i].Digest, "error", closeErr)
	}
	return file, err
}
