package distribution

import (
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/shoal-project/shoal/internal/text/words"
)

// joinParts puts an empty line between the parts of a page. It leaves out empty parts.
func joinParts(parts ...string) string {
	var there []string
	for _, part := range parts {
		if part != "" {
			there = append(there, part)
		}
	}
	return strings.Join(there, "\n")
}

// tableOrNothing returns a table, or "" if rows has only the header.
func tableOrNothing(rows [][]string) string {
	if len(rows) == 1 {
		return ""
	}
	return words.Table(rows)
}

// ageText returns the age of an object in the format of kubectl, such as 26m.
func ageText(created metav1.Time, now time.Time) string {
	if created.IsZero() {
		return "-"
	}
	return duration.HumanDuration(now.Sub(created.Time))
}
