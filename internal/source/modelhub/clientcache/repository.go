package clientcache

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"strings"
)

// Endpoint returns the address of a hub in one spelling. "" stands for the hub's own, and the default scheme is https.
func (h Hub) Endpoint(address string) string {
	own := map[Hub]string{HuggingFace: "huggingface.co", ModelScope: "modelscope.cn"}[h]
	if address = cmp.Or(address, own); !strings.Contains(address, "://") {
		address = "https://" + address
	}
	return strings.TrimRight(address, "/")
}

// Repository names a repository at one endpoint, as a hash. The same name at another endpoint may have another owner.
func (h Hub) Repository(endpoint, name string) string {
	return fmt.Sprintf("%.16x", sha256.Sum256(fmt.Appendf(nil, "%q %q %q", h, h.Endpoint(endpoint), name)))
}
