package hub

import (
	"crypto/subtle"
	"encoding/json"
	"net/http"
	"strings"

	"github.com/opencontainers/go-digest"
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
		grant, ok := grantOf(&md, strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer "))
		if !ok {
			http.Error(w, "no ModelDistribution waits for an upload with this password", http.StatusForbidden)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(grant) // the client is gone
	})
	return mux
}

// grantOf returns what a password may do: upload a model, or sign or read a packed image.
func grantOf(md *v1alpha1.ModelDistribution, password string) (grant builtin.Grant, ok bool) {
	hasKey := func(key string) bool {
		return subtle.ConstantTimeCompare([]byte(key), []byte(md.Annotations[builtin.UploadAnnotation])) == 1
	}
	isStored := md.Status.Digest != "" && md.Status.BuiltInImage != ""
	switch own := registries.BuiltInLocation(md); {
	case !md.DeletionTimestamp.IsZero():
	case hasKey(builtin.KeyOf(password)) && registries.IsUpload(md):
		return builtin.Grant{Repository: own.Repository, Tag: own.Tag}, true
	case hasKey(builtin.SigningKeyOf(password)) && isStored:
		return builtin.SigningGrant(own.Repository, digest.Digest(md.Status.Digest)), true
	case hasKey(builtin.ReadingKeyOf(password)) && isStored:
		return builtin.Grant{Reads: builtin.Version{Repository: own.Repository, Tag: own.Tag}}, true
	}
	return grant, false
}
