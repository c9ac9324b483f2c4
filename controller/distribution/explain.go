package distribution

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"strings"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/internal/terminal/table"
)

// finding is the one reason why a ModelDistribution is not Ready.
type finding struct {
	State    state      `json:"state"`
	Summary  string     `json:"says"`            // one or two sentences
	Advice   string     `json:"do,omitempty"`    // what to do, if the messages in Summary do not say it
	Evidence []evidence `json:"chain,omitempty"` // where the reason was found, from the condition down to the node
	Pace     *pace      `json:"pace,omitempty"`  // set by Explain while the model is on its way
	Notes    []string   `json:"notes,omitempty"` // what Explain could not look at
}

// state says whether a person has to do something.
type state string

const (
	stateReady    state = "Ready"    // there is no problem
	stateWaiting  state = "Waiting"  // there is no problem, but it takes time
	stateHeld     state = "Held"     // a person has to fix a problem
	statePaused   state = "Paused"   // spec.paused is true
	stateDeleting state = "Deleting" // it is being deleted
	stateIdle     state = "Idle"     // it was freed, because no Pod uses it

	stateElsewhere state = "Elsewhere" // the namespace has only its claim
)

// evidence is a part of the status from which a finding follows.
type evidence struct {
	Kind    string `json:"kind"` // condition, registry, cluster or node
	Name    string `json:"name"`
	State   string `json:"state,omitempty"`
	Message string `json:"message,omitempty"`
}

// Explain prints why a ModelDistribution is not Ready, and what to do. For a model on its way, it adds the slowest stage.
// what is as for Find.
func (c *Client) Explain(ctx context.Context, what string, asJSON bool, out io.Writer) error {
	found, err := c.Find(ctx, what)
	if f := c.findClaim(ctx, what, err); f != nil {
		return f.print(selection{c.namespace, what}, "", asJSON, out)
	}
	if err != nil {
		return c.suggestPod(ctx, what, err)
	}
	return StatusOptions{Name: what, JSON: asJSON, Out: out}.printEach(found, func(d *v1alpha1.ModelDistribution, out io.Writer) error {
		return c.explainOne(ctx, d, asJSON, out)
	})
}

func (c *Client) explainOne(ctx context.Context, d *v1alpha1.ModelDistribution, asJSON bool, out io.Writer) error {
	f := explain(d)
	switch limit, err := c.limitOfPods(ctx, d); {
	case err != nil:
		f.Notes = append(f.Notes, "The Events of its Pods name the limit to raise, but cannot be read: "+err.Error())
	case limit != "":
		f = finding{State: stateHeld, Summary: "Pods have asked for this model, and it is over a limit.", Advice: limit}
	}
	if note := draftNote(d.Status.Draft); note != "" {
		f.Notes = append(f.Notes, note)
	}
	if f.State == stateWaiting || f.State == stateHeld || f.State == stateReady {
		c.addPace(ctx, d, &f)
	}
	if f.Advice != "" {
		f.Advice += c.whoActs(ctx, f.Summary+" "+f.Advice)
	} else {
		f.Summary += c.whoActs(ctx, f.Summary)
	}
	return f.print(selection{d.Namespace, d.Name}, phaseOf(d), asJSON, out)
}

// draftNote says whether the Pods of an annotation wait for the packing. d may be nil.
func draftNote(d *v1alpha1.DraftStatus) string {
	switch {
	case d == nil:
		return ""
	case d.Digest != "":
		return "Its Pods do not wait for the packing, because their nodes fetch a draft from the source. The packing takes the files from there."
	}
	return sentence("Its Pods wait for the packing. There is no draft, because " + d.NotUsed)
}

// print writes the finding about a model. phase is "" if it is not known.
func (f finding) print(about selection, phase v1alpha1.Phase, asJSON bool, out io.Writer) error {
	if !asJSON {
		_, err := io.WriteString(out, f.page())
		return err
	}
	return json.NewEncoder(out).Encode(struct {
		Namespace string         `json:"namespace"`
		Name      string         `json:"name"`
		Phase     v1alpha1.Phase `json:"phase"`
		finding
	}{about.namespace, about.name, phase, f})
}

// explain returns the first finding that applies. Problems that a person has to fix come before steps that only take
// time. Within both groups, earlier steps come first, because the later steps wait for them.
func explain(d *v1alpha1.ModelDistribution) finding {
	for _, check := range []func(*v1alpha1.ModelDistribution) *finding{
		findDeletion, findUninstalled, findPause, findIdle, findStaleStatus, findReady,
		findBuiltInWait, findFailedSource, findFailedRegistry, findUnsigned,
		findFailedCluster, findFailedNodes, findOtherFailure,
		findListing, findPacking, findSyncing, findDistributing, findPreloading,
	} {
		if f := check(d); f != nil {
			return *f
		}
	}
	return finding{
		State: stateWaiting, Summary: fmt.Sprintf("Its phase is %s, but its status does not say what is missing.", phaseOf(d)),
		Advice: "Read the controller's log.", Evidence: openSteps(d),
	}
}

// page returns the finding as human-readable text.
func (f finding) page() string {
	var text strings.Builder
	fmt.Fprintln(&text, table.OneLine(f.Summary))
	if f.Advice != "" {
		fmt.Fprintln(&text, "To do:", table.OneLine(f.Advice))
	}
	for _, line := range f.Pace.lines() {
		fmt.Fprintln(&text, table.OneLine(line))
	}
	for _, note := range f.Notes {
		fmt.Fprintln(&text, "Note:", table.OneLine(note))
	}
	if len(f.Evidence) > 0 {
		var rows [][]string
		for _, e := range f.Evidence {
			rows = append(rows, []string{e.Kind, e.Name, e.State, e.Message})
		}
		fmt.Fprintln(&text, "\nFound in:")
		for line := range strings.Lines(table.Text(rows)) {
			text.WriteString("  " + line)
		}
	}
	return text.String()
}

// String returns the finding in one line, without its evidence.
func (f finding) String() string { return table.OneLine(f.Summary + prefixed(" ", f.Advice)) }

// sentence ends s with a full stop, unless it ends with a command that users copy.
func sentence(s string) string {
	s = strings.TrimSpace(s)
	if command := conditions.SignCommand(s); command != "" && strings.HasSuffix(s, command) {
		return s
	}
	if s == "" || strings.ContainsAny(s[len(s)-1:], ".!?") {
		return s
	}
	return s + "."
}

// prefixed returns prefix and s, or "" if s is empty.
func prefixed(prefix, s string) string {
	if s == "" {
		return ""
	}
	return prefix + s
}

// firstMessage returns ": " and the first message of the evidence, or "" if there is none.
func firstMessage(all []evidence) string {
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
