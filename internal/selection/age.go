package selection

import (
	"cmp"
	"time"
)

// Age is the place of a ModelDistribution among others. The link "latest" of a volume and
// shoal distribute --keep both use it, so that they agree on the newest one.
type Age struct {
	Created time.Time
	Name    string
}

// NewestFirst compares two ages. Kubernetes counts whole seconds, so the names decide a tie:
// step-10 is newer than step-9.
func NewestFirst(a, b Age) int {
	return cmp.Or(b.Created.Compare(a.Created), cmp.Compare(len(b.Name), len(a.Name)), cmp.Compare(b.Name, a.Name))
}
