package distribution

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"strings"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/diagnosis"
	"github.com/shoal-project/shoal/internal/text/words"
)

// explanation is what Explain prints.
type explanation struct {
	diagnosis.Finding
	Pace  *pace    `json:"pace,omitempty"`  // set while the model is on its way
	Notes []string `json:"notes,omitempty"` // what Explain could not look at
}

// Explain prints why a ModelDistribution is not Ready, and what to do. For a model on its way, it adds the slowest stage.
// what is as for Find.
func (c *Client) Explain(ctx context.Context, what string, asJSON bool, out io.Writer) error {
	found, err := c.Find(ctx, what)
	if f := c.findClaim(ctx, what, err); f != nil {
		return explanation{Finding: *f}.print(selection{c.namespace, what}, "", asJSON, out)
	}
	if err != nil {
		return c.suggestPod(ctx, what, err)
	}
	return StatusOptions{Name: what, JSON: asJSON, Out: out}.printEach(found, func(d *v1alpha1.ModelDistribution, out io.Writer) error {
		return c.explainOne(ctx, d, asJSON, out)
	})
}

func (c *Client) explainOne(ctx context.Context, d *v1alpha1.ModelDistribution, asJSON bool, out io.Writer) error {
	f := explanation{Finding: diagnosis.Find(d)}
	switch limit, err := c.limitOfPods(ctx, d); {
	case err != nil:
		f.Notes = append(f.Notes, "The Events of its Pods name the limit to raise, but cannot be read: "+err.Error())
	case limit != "":
		f.Finding = diagnosis.Finding{State: diagnosis.StateHeld, Summary: "Pods have asked for this model, and it is over a limit.", Advice: limit}
	}
	if note := draftNote(d.Status.Draft); note != "" {
		f.Notes = append(f.Notes, note)
	}
	if f.State == diagnosis.StateWaiting || f.State == diagnosis.StateHeld || f.State == diagnosis.StateReady {
		c.addPace(ctx, d, &f)
	}
	if f.Advice != "" {
		f.Advice += c.whoActs(ctx, f.Needs)
	} else {
		f.Summary += c.whoActs(ctx, f.Needs)
	}
	return f.print(selection{d.Namespace, d.Name}, diagnosis.PhaseOf(d), asJSON, out)
}

// draftNote says whether the Pods of an annotation wait for the packing. d may be nil.
func draftNote(d *v1alpha1.DraftStatus) string {
	switch {
	case d == nil:
		return ""
	case d.Digest != "":
		return "Its Pods do not wait for the packing, because their nodes fetch a draft from the source. The packing takes the files from there."
	}
	return diagnosis.Sentence("Its Pods wait for the packing. There is no draft, because " + d.NotUsed)
}

// print writes the finding about a model. phase is "" if it is not known.
func (f explanation) print(about selection, phase v1alpha1.Phase, asJSON bool, out io.Writer) error {
	if !asJSON {
		_, err := io.WriteString(out, f.page())
		return err
	}
	return json.NewEncoder(out).Encode(struct {
		Namespace string         `json:"namespace"`
		Name      string         `json:"name"`
		Phase     v1alpha1.Phase `json:"phase"`
		explanation
	}{about.namespace, about.name, phase, f})
}

// page returns the finding as human-readable text.
func (f explanation) page() string {
	var text strings.Builder
	fmt.Fprintln(&text, words.OneLine(f.Summary))
	if f.Advice != "" {
		fmt.Fprintln(&text, "To do:", words.OneLine(f.Advice))
	}
	for _, line := range f.Pace.lines() {
		fmt.Fprintln(&text, words.OneLine(line))
	}
	for _, note := range f.Notes {
		fmt.Fprintln(&text, "Note:", words.OneLine(note))
	}
	if len(f.Evidence) > 0 {
		var rows [][]string
		for _, e := range f.Evidence {
			rows = append(rows, []string{e.Kind, e.Name, e.State, e.Message})
		}
		fmt.Fprintln(&text, "\nFound in:")
		for line := range strings.Lines(words.Table(rows)) {
			text.WriteString("  " + line)
		}
	}
	return text.String()
}
