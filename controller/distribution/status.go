package distribution

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/terminal/progress"
)

// StatusOptions are the options of Status.
type StatusOptions struct {
	Name  string // of one ModelDistribution; "": all of the namespace
	All   bool   // of all namespaces
	Watch bool   // continue until ctx ends, and then return nil
	JSON  bool
	Out   io.Writer
}

// Status prints the progress of ModelDistributions.
func (c *Client) Status(ctx context.Context, opts StatusOptions) error {
	s := selection{name: opts.Name}
	if !opts.All {
		s.namespace = c.namespace
	}
	if s.name != "" { // a list or a watch would not report that the object does not exist
		d, err := c.get(ctx, s)
		if f := c.findClaim(ctx, s.name, err); f != nil && opts.isOnePage() {
			return f.print(s, "", false, opts.Out)
		}
		if err != nil {
			return err
		}
		if !opts.Watch {
			return opts.print(s, []*v1alpha1.ModelDistribution{d}, nil)
		}
	}
	if opts.Watch {
		return c.watchStatus(ctx, s, opts)
	}
	all, _, err := c.list(ctx, s)
	isAnswered := err == nil || errors.Is(err, errUnknownKind) // a member may lack the kind
	var claims []modelClaim
	if isAnswered && opts.isOnePage() && !opts.All {
		claims = c.claimsWithout(ctx, all)
	}
	if err != nil && len(claims) == 0 {
		return err
	}
	images, err := c.retainedIn(ctx, s.namespace)
	if err != nil {
		return err
	}
	if err := opts.print(s, all, images); err != nil {
		return err
	}
	_, err = io.WriteString(opts.Out, claimsText(claims))
	return err
}

// isOnePage reports whether a person reads the output once. Programs and watches get no claims.
func (o StatusOptions) isOnePage() bool { return !o.JSON && !o.Watch }

func (c *Client) watchStatus(ctx context.Context, s selection, opts StatusOptions) error {
	screen := screen{out: opts.Out, terminal: progress.IsTerminal(opts.Out)}
	err := c.follow(ctx, s, func(all []*v1alpha1.ModelDistribution) (bool, error) {
		if s.name != "" && len(all) == 0 {
			if !opts.JSON {
				fmt.Fprintf(opts.Out, "%s/%s is deleted\n", s.namespace, s.name)
			}
			return true, nil
		}
		if opts.JSON {
			return false, opts.print(s, all, nil)
		}
		return false, screen.show(func(now time.Time) string { return opts.text(s, all, now) })
	})
	if ctx.Err() != nil { // the user has pressed ^C
		return nil
	}
	return err
}

// print prints the selected ModelDistributions once, and the retained images if there are any.
func (o StatusOptions) print(s selection, all []*v1alpha1.ModelDistribution, images []shoalv1alpha1.RetainedImage) error {
	if !o.JSON {
		_, err := io.WriteString(o.Out, o.text(s, all, time.Now())+retainedText(images, time.Now()))
		return err
	}
	if s.name != "" {
		return json.NewEncoder(o.Out).Encode(all[0])
	}
	if all == nil {
		all = []*v1alpha1.ModelDistribution{}
	}
	return json.NewEncoder(o.Out).Encode(struct {
		Items          []*v1alpha1.ModelDistribution `json:"items"`
		RetainedImages []shoalv1alpha1.RetainedImage `json:"retainedImages,omitempty"`
	}{all, images})
}

// text returns the page of one ModelDistribution, or the table of several. Ages are relative to now.
func (o StatusOptions) text(s selection, all []*v1alpha1.ModelDistribution, now time.Time) string {
	switch {
	case s.name != "":
		return statusPage(all[0], now)
	case len(all) == 0 && o.All:
		return "There are no ModelDistributions.\n"
	case len(all) == 0:
		return fmt.Sprintf("There are no ModelDistributions in namespace %s.\n", s.namespace)
	}
	return statusTable(all, o.All, now)
}

// screen shows a text that changes.
type screen struct {
	out      io.Writer
	terminal bool
	last     func(now time.Time) string
}

// show draws the text again on a terminal. Elsewhere it prints only the lines that are new. For this comparison, it renders
// the last text again with the present time, because a line has not changed if only its age has.
func (s *screen) show(text func(now time.Time) string) error {
	now := time.Now()
	next := text(now)
	if s.terminal {
		_, err := io.WriteString(s.out, "\x1b[H\x1b[2J"+next) // move the cursor to the top, and clear the screen
		return err
	}
	known := map[string]bool{}
	if s.last != nil {
		known[""] = true
		for line := range strings.Lines(s.last(now)) {
			known[withoutAlignment(line)] = true
		}
	}
	s.last = text
	for line := range strings.Lines(next) {
		if !known[withoutAlignment(line)] {
			if _, err := io.WriteString(s.out, line); err != nil {
				return err
			}
		}
	}
	return nil
}

// withoutAlignment returns a line with single spaces. The alignment changes when a cell of another line gets longer.
func withoutAlignment(line string) string { return strings.Join(strings.Fields(line), " ") }
