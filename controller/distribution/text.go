package distribution

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/terminal/table"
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
	return table.Text(rows)
}

// phaseOf returns Pending until the controller has written a phase.
func phaseOf(d *v1alpha1.ModelDistribution) v1alpha1.Phase {
	return cmp.Or(d.Status.Phase, v1alpha1.PhasePending)
}

// ageText returns the age of an object in the format of kubectl, such as 26m.
func ageText(created metav1.Time, now time.Time) string {
	if created.IsZero() {
		return "-"
	}
	return duration.HumanDuration(now.Sub(created.Time))
}

// partText returns "4GiB of 16GiB", or "4GiB" if whole is 0, which means unknown.
func partText(part, whole int64) string {
	switch {
	case whole > 0:
		return table.Bytes(part) + " of " + table.Bytes(whole)
	case part > 0:
		return table.Bytes(part)
	}
	return "-"
}

func percent(part, whole int64) float64 {
	if whole == 0 {
		return 100
	}
	return 100 * float64(part) / float64(whole)
}

// packingTime returns the remaining time of a packing at its present rate, which must not be 0.
func packingTime(p *v1alpha1.PackingStatus) time.Duration {
	left := max(p.TotalBytes-p.DoneBytes-p.ReusedBytes, 0)
	return time.Duration(float64(left) / float64(p.BytesPerSecond) * float64(time.Second)).Round(time.Second)
}

func packingTimeText(p *v1alpha1.PackingStatus) string { return duration.HumanDuration(packingTime(p)) }

// sourceText returns the source as one word, such as oss://bucket/path.
func sourceText(s *v1alpha1.ModelSource) string {
	switch {
	case s.OSS != nil:
		return "oss://" + string(s.OSS.Bucket) + pathText(s.OSS.Path)
	case s.S3 != nil:
		return "s3://" + string(s.S3.Bucket) + pathText(s.S3.Path)
	case s.GCS != nil:
		return "gs://" + s.GCS.Bucket + pathText(s.GCS.Path)
	case s.AzureBlob != nil:
		return "az://" + s.AzureBlob.Container + pathText(s.AzureBlob.Path)
	case s.ModelScope != nil:
		return fmt.Sprintf("modelscope://%s@%s", s.ModelScope.Model, s.ModelScope.Revision)
	case s.HuggingFace != nil:
		return fmt.Sprintf("hf://%s@%s", s.HuggingFace.Model, s.HuggingFace.Revision)
	case s.Image != nil:
		return "image:" + s.Image.Reference
	case s.PVC != nil:
		return "pvc:" + s.PVC.ClaimName + pathText(s.PVC.Path)
	}
	return "-"
}

func pathText(p v1alpha1.Path) string {
	if trimmed := strings.Trim(string(p), "/"); trimmed != "" {
		return "/" + trimmed
	}
	return ""
}
