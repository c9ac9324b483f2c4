package modeluse

import (
	"fmt"
	"strings"

	"github.com/shoal-project/shoal/api/v1alpha1"
)

// OnEarlierRevisions returns a sentence for each revision of d that a refresh has replaced, and that
// Pods still use.
func OnEarlierRevisions(d *v1alpha1.ModelDistribution) (all []string) {
	for _, e := range d.Status.Earlier {
		if e.PodCount == 0 {
			continue
		}
		text := fmt.Sprintf("Pods that still have %s: %s", e.Revision, strings.Join(e.Pods, ", "))
		if more := int(e.PodCount) - len(e.Pods); more > 0 {
			text += fmt.Sprintf(", and %d more", more)
		}
		all = append(all, text)
	}
	return all
}
