package timeline

import (
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/shoal-project/shoal/internal/text/problem"
	"github.com/shoal-project/shoal/internal/text/words"
)

// Widths in characters.
const pageWidth, labelWidth, barWidth = 100, 32, 50

// Text returns the steps as bars on one time axis.
func (t Timeline) Text() string {
	from, to := t.Created.Unix(), t.Created.Unix()+1
	for _, s := range t.Steps {
		if s.Seconds != nil {
			from, to = min(from, s.Start.Unix()), max(to, s.Start.Unix()+*s.Seconds)
		}
	}
	column := func(at int64) int { return int((at - from) * barWidth / (to - from)) }
	var text strings.Builder
	text.WriteString(wrap("", t.Summary))
	fmt.Fprintf(&text, "\n%-*s %13s  0s%*s\n", labelWidth, "STEP", "TIME", barWidth, duration(to-from))
	for _, s := range t.Steps {
		bar := ""
		if s.Seconds != nil {
			left := min(column(s.Start.Unix()), barWidth-1)
			tip := "#"
			if s.Open {
				tip = ">"
			} else if *s.Seconds == 0 {
				tip = "."
			}
			length := column(s.Start.Unix()+*s.Seconds) - left
			bar = strings.Repeat(" ", left) + strings.Repeat("#", max(0, length-1)) + tip
		}
		fmt.Fprintf(&text, "%-*s %13s  |%-*s|\n", labelWidth, s.label(), s.took(), barWidth, bar)
		text.WriteString(wrap("  ", s.Message))
	}
	text.WriteString("\n")
	for _, note := range t.Notes {
		text.WriteString(wrap("Note: ", note))
	}
	if s := t.Longest; s != nil {
		fmt.Fprintf(&text, "\nLongest known step: %s, %s.\n", s.label(), s.took())
	}
	text.WriteString(wrap("To do: ", t.Advice))
	return text.String()
}

func (s step) label() string {
	_, name := path.Split(s.Name)
	label := []rune(words.OneLine(string(s.Kind) + " " + name))
	if len(label) > labelWidth {
		return string(label[:labelWidth-3]) + "..."
	}
	return string(label)
}

func (s step) took() string {
	switch {
	case s.Seconds == nil && s.Open:
		return "waiting"
	case s.Seconds == nil:
		return "unknown"
	case s.Open:
		return ">= " + duration(*s.Seconds)
	case s.AtMost:
		return "<= " + duration(*s.Seconds)
	}
	return duration(*s.Seconds)
}

// remedy says what shortens a step.
func (s step) remedy() string {
	if s.advice != "" {
		return s.advice
	}
	const preloadImages = "Name the image in preloadConfig.images of the ModelDistribution (docs/engine-images.md)."
	return map[kind]string{
		scheduling:    "Have a node with room for the Pod, and its claims, before you create it.",
		model:         "Preload the model with preloadConfig of its ModelDistribution (docs/modeldistribution.md).",
		volumes:       "Look for slow mounts and network errors with kubectl describe pod.",
		setup:         "Preload the model and the image with preloadConfig (docs/engine-images.md).",
		prefetch:      preloadImages,
		image:         preloadImages,
		cache:         "Preload the cache, or save fewer folders in it (docs/compile-caches.md).",
		initContainer: "Read this container's log. If it downloads a model, see shoal migrate.",
		server:        "If the server compiles kernels, run shoal cache save POD (docs/compile-caches.md).",
		gates:         "Check the controllers behind the Pod's readinessGates, such as that of a load balancer.",
	}[s.Kind]
}

// needs returns the rights for the remedy.
func (s step) needs() problem.Needs {
	if s.advice == "" && slices.Contains([]kind{model, setup, prefetch, image, cache, server}, s.Kind) {
		return problem.Models
	}
	return 0
}

func duration(seconds int64) string { return (time.Duration(seconds) * time.Second).String() }

// wrap returns text without control characters, in lines that fit the page. The first begins with prefix.
func wrap(prefix, text string) string {
	var lines strings.Builder
	for rest := words.OneLine(text); rest != ""; prefix = strings.Repeat(" ", len(prefix)) {
		line := fmt.Sprintf("%.*s", pageWidth-len(prefix), rest)
		if space := strings.LastIndex(line, " "); line != rest && space > 0 {
			line = line[:space]
		}
		lines.WriteString(prefix + line + "\n")
		rest = strings.TrimSpace(rest[len(line):])
	}
	return lines.String()
}
