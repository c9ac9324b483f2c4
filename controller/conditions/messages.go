package conditions

import (
	"fmt"
	"strings"
	"time"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/text/words"
)

// MaxMessageBytes is the maximum length of a message in a status. The API server rejects conditions with more than
// 32,768 bytes, and long messages would fill etcd.
const MaxMessageBytes = 1024

// Fit shortens the message of a condition. That of Healthy may be four times as long, because it lists several problems.
func Fit(condition, message string) string {
	if condition == v1alpha1.ConditionHealthy {
		return Truncate(message, 4*MaxMessageBytes)
	}
	return Shorten(message)
}

// Shorten truncates a message to MaxMessageBytes.
func Shorten(message string) string { return Truncate(message, MaxMessageBytes) }

// keptEnd is how many bytes of its end a message keeps at least. The longest command, which takes
// over from a lost hub, has about 140.
const keptEnd = 176

// Truncate returns text if it has at most limit bytes. Otherwise it puts "…" in place of the middle,
// because the cause comes first, and the remedy with its command last. If limit has no room for a
// command, the end goes instead. It never splits a character.
func Truncate(text string, limit int) string {
	if len(text) <= limit {
		return text
	}
	end := "…"
	if limit > keptEnd+len(end) {
		tail := text[len(text)-max(keptEnd, limit/3):]
		end += strings.ToValidUTF8(tail[max(0, strings.IndexByte(tail, ' ')):], "")
	}
	return strings.ToValidUTF8(text[:limit-len(end)], "") + end
}

// OneLine returns the text of an error without line breaks, which errors.Join inserts.
func OneLine(err error) string { return strings.ReplaceAll(err.Error(), "\n", "; ") }

// NodesHolding returns how many nodes hold a model at the tier that the spec asks for: in memory, or else on disk.
func NodesHolding(n v1alpha1.NodesStatus, inMemory bool) int32 {
	if inMemory {
		return n.InMemory
	}
	return n.OnDisk
}

// PreloadOutlook continues a message such as "1 of 3 nodes hold the model". It says when the last node is expected to
// have the model, and how many nodes throttle their transfers.
func PreloadOutlook(n v1alpha1.NodesStatus) string {
	text := ""
	if n.ReadyAt != nil {
		text = ", the last one is expected at about " + n.ReadyAt.UTC().Round(time.Minute).Format("15:04 UTC on January 2")
	}
	if n.Throttled > 0 {
		text += fmt.Sprintf(". %s it slowly, because Pods there need CPU, disk or memory", words.Count(int(n.Throttled), "node fetches", "nodes fetch"))
	}
	return text
}
