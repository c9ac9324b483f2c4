package registry

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/shoal-project/shoal/internal/text/words"
)

var ecrHost = regexp.MustCompile(`\.dkr[.-]ecr(-fips)?\.[a-z0-9-]+\.(amazonaws\.com(\.cn)?|on\.aws)$`)

// SizeWarning returns a warning if the registry at host is known to refuse a layer of this size, and
// "" otherwise. It is no error, because providers change their limits.
func SizeWarning(host, layer string, size int64) string {
	var limit int64
	var rule string
	switch host = strings.TrimSuffix(strings.ToLower(host), ":443"); {
	case host == "ghcr.io": // GitHub's docs, "Working with the Container registry"
		limit, rule = 10e9, "10 GB, within 10 minutes"
	case host == "quay.io": // Quay's config.py, MAXIMUM_LAYER_SIZE
		limit, rule = 20<<30, "20 GiB by default"
	case ecrHost.MatchString(host): // Amazon ECR's service quotas
		limit, rule = 52_000<<20, "52,000 MiB"
	}
	if limit == 0 || size <= limit {
		return ""
	}
	return fmt.Sprintf("the layer of %s has %s, and %s takes at most %s; %s", layer, words.Bytes(size), host, rule, splitAdvice)
}

const splitAdvice = "split the weights into smaller shards, or use another registry"
