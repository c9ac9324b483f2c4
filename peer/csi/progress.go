package csi

import (
	"fmt"
	"time"

	"github.com/docker/go-units"
)

// Progress is the progress of a model's download to the node.
type Progress struct {
	// Bytes of Total are on the node. Total is 0 until the node has read the image's manifest.
	Bytes, Total int64
	// Trouble is why the model, or a part of it, does not arrive at the moment. nil means that there is no trouble.
	Trouble error

	rate float64 // bytes per second
}

// WithRate returns p with the rate since an earlier progress.
func (p Progress) WithRate(before Progress, interval time.Duration) Progress {
	p.rate = float64(p.Bytes-before.Bytes) / max(interval, time.Second).Seconds()
	return p
}

// String returns the message for the events of a Pod that waits for the model. Example:
//
//	qwen3-8b is on its way to this node: 69 %, 1 GiB/s, 55 s left
func (p Progress) String(model string) string {
	text := model + " is on its way to this node"
	switch {
	case p.Total > 0 && p.Bytes >= p.Total:
		return text + ": all of it is here, and its files are being checked"
	case p.Total > 0:
		text += fmt.Sprintf(": %d %%", 100*p.Bytes/p.Total)
	}
	switch {
	case p.Trouble != nil && p.rate > 0: // the rate is of the past two minutes, and predicts nothing
		return text + fmt.Sprintf(", %s/s, but not everything arrives. Shoal tries again. The reason: %v", formatSize(p.rate), p.Trouble)
	case p.Trouble != nil:
		return text + fmt.Sprintf(", but nothing arrives at the moment. Shoal tries again. The reason: %v", p.Trouble)
	case p.rate > 0:
		left := time.Duration(float64(p.Total-p.Bytes) / p.rate * float64(time.Second))
		return text + fmt.Sprintf(", %s/s, %s left", formatSize(p.rate), formatDuration(left))
	}
	return text
}

func formatSize(bytes float64) string {
	return units.CustomSize("%.3g %s", bytes, 1024, []string{"B", "KiB", "MiB", "GiB", "TiB"})
}

// formatDuration rounds a duration to seconds, minutes or hours.
func formatDuration(d time.Duration) string {
	switch {
	case d < 2*time.Minute:
		return fmt.Sprintf("%.0f s", max(1, d.Seconds()))
	case d < 2*time.Hour:
		return fmt.Sprintf("%.0f min", d.Minutes())
	}
	return fmt.Sprintf("%.0f h", d.Hours())
}
