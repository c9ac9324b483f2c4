package diagnosis

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/internal/text/words"
)

// sentenceFor is Sentence for a message with a reason. That of a missing signature ends with the
// command that signs, and users would copy a full stop with it.
func sentenceFor(reason, s string) string {
	if reason == conditions.ReasonNotSigned || reason == conditions.ReasonNotEnforced {
		return strings.TrimSpace(s)
	}
	return Sentence(s)
}

// Sentence ends s with a full stop.
func Sentence(s string) string {
	s = strings.TrimSpace(s)
	if s == "" || strings.ContainsAny(s[len(s)-1:], ".!?") {
		return s
	}
	return s + "."
}

// Prefixed returns prefix and s, or "" if s is empty.
func Prefixed(prefix, s string) string {
	if s == "" {
		return ""
	}
	return prefix + s
}

// firstMessage returns ": " and the first message of the evidence, or "" if there is none.
func firstMessage(all []Evidence) string {
	for _, e := range all {
		if e.Message != "" {
			return ": " + e.Message
		}
	}
	return ""
}

// others returns a sentence about n others of a kind, such as " 2 other registries continue.", or "" for none.
func others(n int, kind, verb, pluralVerb string) string {
	switch {
	case n <= 0:
		return ""
	case n == 1:
		return " 1 other " + kind + " " + verb + "."
	}
	plural := kind + "s"
	if kind == "registry" {
		plural = "registries"
	}
	return fmt.Sprintf(" %d other %s %s.", n, plural, pluralVerb)
}

// PhaseOf returns Pending until the controller has written a phase.
func PhaseOf(d *v1alpha1.ModelDistribution) v1alpha1.Phase {
	return cmp.Or(d.Status.Phase, v1alpha1.PhasePending)
}

// PartText returns "4GiB of 16GiB", or "4GiB" if whole is 0, which means unknown.
func PartText(part, whole int64) string {
	switch {
	case whole > 0:
		return words.Bytes(part) + " of " + words.Bytes(whole)
	case part > 0:
		return words.Bytes(part)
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

func PackingTimeText(p *v1alpha1.PackingStatus) string { return duration.HumanDuration(packingTime(p)) }

// SourceText returns the source as one word, such as oss://bucket/path.
func SourceText(s *v1alpha1.ModelSource) string {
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

// PackingText is packingLine without its label.
func PackingText(d *v1alpha1.ModelDistribution) string {
	p := d.Status.Packing
	if p == nil || p.TotalBytes == 0 {
		return ""
	}
	done := p.DoneBytes + p.ReusedBytes
	parts := []string{fmt.Sprintf("%.0f%%, %s", percent(done, p.TotalBytes), PartText(done, p.TotalBytes))}
	if p.ReusedBytes > 0 {
		parts = append(parts, words.Bytes(p.ReusedBytes)+" of it reused")
	}
	if left := p.TotalBytes - done; left > 0 && d.Status.Digest == "" {
		if p.BytesPerSecond > 0 {
			parts = append(parts, words.Bytes(p.BytesPerSecond)+"/s", PackingTimeText(p)+" left")
		} else {
			parts = append(parts, "no progress")
		}
	}
	return strings.Join(parts, ", ")
}

// ReadyText says with one of two words whether Pods of a cluster can use the model.
func ReadyText(c v1alpha1.ClusterStatus, yes, no string) string {
	text := no
	if c.Ready {
		text = yes
	}
	if c.Unreachable {
		text += ", when last asked"
	}
	return text
}
