package hub

import (
	"crypto/subtle"
	"encoding/json"
	"net/http"
	"strings"

	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/builtin"
)

// NewUploadServer returns the handler of builtin.UploadsPath, at which the built-in registry checks the password of an
// upload. A password is valid while a ModelDistribution has its hash: whoever has written it there has shown that
// Kubernetes gives them that right.
//
// Everybody can send requests, so cache should not be the API server.
func NewUploadServer(cache client.Reader) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET "+builtin.UploadsPath+"{namespace}/{name}", func(w http.ResponseWriter, r *http.Request) {
		var md v1alpha1.ModelDistribution
		err := cache.Get(r.Context(), client.ObjectKey{Namespace: r.PathValue("namespace"), Name: r.PathValue("name")}, &md)
		if client.IgnoreNotFound(err) != nil {
			http.Error(w, "the hub cannot read ModelDistributions: try again", http.StatusServiceUnavailable)
			return
		}
		md.Spec.ResolveAliases()
		key := builtin.KeyOf(strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer "))
		if subtle.ConstantTimeCompare([]byte(key), []byte(md.Annotations[builtin.UploadAnnotation])) != 1 ||
			!registries.IsUpload(&md) || !md.DeletionTimestamp.IsZero() {
			http.Error(w, "no ModelDistribution waits for an upload with this password", http.StatusForbidden)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		own := registries.BuiltInLocation(&md)
		_ = json.NewEncoder(w).Encode(builtin.Grant{Repository: own.Repository, Tag: own.Tag}) // the client is gone
	})
	return mux
}
