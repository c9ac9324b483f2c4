package cloudtest

import (
	"crypto"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"net/http"
	"strings"
	"sync"
)

// authority stands for Microsoft Entra.
const authority = "https://login.test"

var googleKey = sync.OnceValue(func() *rsa.PrivateKey {
	key, _ := rsa.GenerateKey(rand.Reader, 1024) // it fails only for shorter keys
	return key
})

// GoogleKey returns the key file of a service account for which a Server gives Token. Unless tokenURL
// is that Server's, a test must call Intercept before it uses the key.
func GoogleKey(tokenURL string) []byte {
	key := pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(googleKey())})
	return fmt.Appendf(nil, `{"type": "service_account", "client_email": "reader@project.test",
"private_key": %q, "token_uri": %q}`, key, tokenURL)
}

// isGoogleLogin reports whether r asks for a token that only reads, as a machine or with GoogleKey.
func isGoogleLogin(r *http.Request) bool {
	const scope = "https://www.googleapis.com/auth/devstorage.read_only"
	if r.URL.Path == "/computeMetadata/v1/instance/service-accounts/default/token" {
		return r.Header.Get("Metadata-Flavor") == "Google" && r.FormValue("scopes") == scope
	}
	parts := strings.Split(r.FormValue("assertion"), ".")
	if len(parts) != 3 {
		return false
	}
	claims, _ := base64.RawURLEncoding.DecodeString(parts[1]) // damaged parts fail below
	signature, _ := base64.RawURLEncoding.DecodeString(parts[2])
	sum := sha256.Sum256([]byte(parts[0] + "." + parts[1]))
	return strings.Contains(string(claims), scope) &&
		rsa.VerifyPKCS1v15(&googleKey().PublicKey, crypto.SHA256, sum[:], signature) == nil
}

// isAzureLogin reports whether r asks for a token for storage, as a Pod or as a managed identity.
func isAzureLogin(r *http.Request) bool {
	const resource = "https://storage.azure.com"
	return r.FormValue("client_assertion") == podToken && strings.Contains(r.FormValue("scope"), resource+"/.default") ||
		r.Header.Get("X-Identity-Header") == podToken && r.FormValue("resource") == resource
}
