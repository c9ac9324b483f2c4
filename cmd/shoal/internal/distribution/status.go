package distribution

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/kube/nodeview"
	"github.com/shoal-project/shoal/internal/text/progress"
)

// StatusOptions are the options of Status.
type StatusOptions struct {
	Name  string // as for Client.Find; "": all ModelDistributions
	All   bool   // of all namespaces
	Watch bool   // continue until ctx ends, and then return nil
	JSON  bool
	Out   io.Writer
}

// namespaceFor returns "" for all namespaces.
func (c *Client) namespaceFor(opts StatusOptions) string {
	if opts.All {
		return ""
	}
	return c.namespace
}

// namesOne reports whether the options cannot stand for several ModelDistributions.
func (o StatusOptions) namesOne() bool { return o.Name != "" && isName(o.Name) && !o.All }

// Status prints the progress of ModelDistributions. Without Watch, it adds their Pods and nodes.
func (c *Client) Status(ctx context.Context, opts StatusOptions) error {
	namespace := c.namespaceFor(opts)
	if opts.Name == "" && !opts.Watch {
		return c.listStatus(ctx, opts)
	}
	var found []*v1alpha1.ModelDistribution
	if opts.Name != "" { // a watch would not report that there is none
		var err error
		found, err = c.findIn(ctx, namespace, opts.Name)
		if f := c.findClaim(ctx, opts.Name, err); f != nil && opts.isOnePage() {
			return explanation{Finding: *f}.print(selection{c.namespace, opts.Name}, "", false, opts.Out)
		}
		if err != nil {
			return err
		}
	}
	if opts.Watch {
		return c.watchStatus(ctx, opts)
	}
	return opts.print(namespace, c.withUses(ctx, found), nil)
}

// listStatus prints all ModelDistributions, retained images, and claims of models that are elsewhere.
func (c *Client) listStatus(ctx context.Context, opts StatusOptions) error {
	namespace := c.namespaceFor(opts)
	all, _, err := c.list(ctx, selection{namespace: namespace})
	isAnswered := err == nil || errors.Is(err, errUnknownKind) // a member may lack the kind
	var claims []modelClaim
	if isAnswered && opts.isOnePage() && !opts.All {
		claims = c.claimsWithout(ctx, all)
	}
	if err != nil && len(claims) == 0 {
		return err
	}
	images, err := c.retainedIn(ctx, namespace)
	if err != nil {
		return err
	}
	if err := opts.print(namespace, c.withUses(ctx, all), images); err != nil {
		return err
	}
	_, err = io.WriteString(opts.Out, claimsText(claims))
	return err
}

// isOnePage reports whether a person reads the output once. Programs and watches get no claims.
func (o StatusOptions) isOnePage() bool { return !o.JSON && !o.Watch }

// statusItem is what Status shows of one model.
type statusItem struct {
	*v1alpha1.ModelDistribution
	// Use is nil in a watch, which would not notice when it changes.
	Use *nodeview.Use `json:"use,omitempty"`
}

// withUses asks the controller for the Pods and nodes of models, unless no cluster has them. A failure
// becomes a gap of each use.
func (c *Client) withUses(ctx context.Context, all []*v1alpha1.ModelDistribution) []statusItem {
	var fleet nodeview.Fleet
	var err error
	if slices.ContainsFunc(all, func(d *v1alpha1.ModelDistribution) bool { return fleet.UseOf(d).MoreNodes }) {
		fleet, err = c.askNodes(ctx, (*nodeview.Client).Glance)
	}
	items := make([]statusItem, len(all))
	for i, d := range all {
		use := fleet.UseOf(d)
		if err != nil && use.MoreNodes {
			use.Gaps = []string{"Pods and nodes are not known: " + err.Error()}
		}
		items[i] = statusItem{d, &use}
	}
	return items
}

func (c *Client) watchStatus(ctx context.Context, opts StatusOptions) error {
	s := selection{namespace: c.namespaceFor(opts)}
	if isName(opts.Name) {
		s.name = opts.Name
	}
	q, err := parseQuery(opts.Name)
	if err != nil {
		return err
	}
	screen := screen{out: opts.Out, terminal: progress.IsTerminal(opts.Out)}
	err = c.follow(ctx, s, func(all []*v1alpha1.ModelDistribution) (bool, error) {
		if opts.Name != "" {
			all = q.filter(all)
		}
		if opts.Name != "" && len(all) == 0 {
			if !opts.JSON {
				fmt.Fprintln(opts.Out, opts.subject(s.namespace), "is deleted")
			}
			return true, nil
		}
		items := make([]statusItem, len(all))
		for i, d := range all {
			items[i].ModelDistribution = d
		}
		if opts.JSON {
			return false, opts.print(s.namespace, items, nil)
		}
		return false, screen.show(func(now time.Time) string { return opts.text(s.namespace, items, now) })
	})
	if ctx.Err() != nil { // the user has pressed ^C
		return nil
	}
	return err
}

// subject returns NAMESPACE/NAME, or what the user has written in its place.
func (o StatusOptions) subject(namespace string) string {
	if o.namesOne() {
		return namespace + "/" + o.Name
	}
	return o.Name
}

// print prints models once, and the retained images if there are any.
func (o StatusOptions) print(namespace string, all []statusItem, images []shoalv1alpha1.RetainedImage) error {
	if !o.JSON {
		_, err := io.WriteString(o.Out, o.text(namespace, all, time.Now())+retainedText(images, time.Now()))
		return err
	}
	if o.namesOne() {
		return json.NewEncoder(o.Out).Encode(all[0])
	}
	return json.NewEncoder(o.Out).Encode(struct {
		Items          []statusItem                  `json:"items"`
		RetainedImages []shoalv1alpha1.RetainedImage `json:"retainedImages,omitempty"`
	}{all, images})
}

// text returns the page of one named ModelDistribution, or else a table. Ages are relative to now.
func (o StatusOptions) text(namespace string, all []statusItem, now time.Time) string {
	switch {
	case o.Name != "" && len(all) == 1:
		return joinParts(statusPage(all[0], now), gapLines(gapsOf(all)))
	case len(all) == 0 && o.All:
		return "There are no ModelDistributions.\n"
	case len(all) == 0:
		return fmt.Sprintf("There are no ModelDistributions in namespace %s.\n", namespace)
	}
	return joinParts(statusTable(all, o.All, now), gapLines(gapsOf(all)))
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
