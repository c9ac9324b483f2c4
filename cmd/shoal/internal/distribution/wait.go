package distribution

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/controller/diagnosis"
	"github.com/shoal-project/shoal/internal/text/progress"
	"github.com/shoal-project/shoal/internal/text/words"
)

// waitForAll waits for all objects in parallel, and sets their phases. It joins the errors of those that do not become
// Ready.
func (c *Client) waitForAll(ctx context.Context, all []*applied, timeout time.Duration, out io.Writer) error {
	if timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
	}
	lines := &waitLines{out: out, rewrite: progress.IsTerminal(out) && len(all) == 1}
	defer lines.end()
	errs := make([]error, len(all))
	var group errgroup.Group
	for i, a := range all {
		group.Go(func() error {
			errs[i] = c.waitFor(ctx, a, timeout, lines)
			return nil // so that the others continue
		})
	}
	_ = group.Wait()
	return errors.Join(errs...)
}

func (c *Client) waitFor(ctx context.Context, a *applied, timeout time.Duration, lines *waitLines) error {
	var last *v1alpha1.ModelDistribution
	askedToSign := false
	err := c.follow(ctx, selection{a.Namespace, a.Name}, func(all []*v1alpha1.ModelDistribution) (bool, error) {
		if len(all) == 0 {
			return false, errors.New("it was deleted")
		}
		last = all[0]
		a.Phase = diagnosis.PhaseOf(last)
		if f := diagnosis.Find(last); !askedToSign && needsSignature(last, f) {
			askedToSign = true
			lines.warn(last, f)
		}
		lines.print(last)
		return isSettled(last)
	})
	if errors.Is(err, context.DeadlineExceeded) || ctx.Err() != nil && errors.Is(context.Cause(ctx), context.DeadlineExceeded) {
		err = fmt.Errorf("not Ready after %s", timeout)
		if last != nil {
			err = fmt.Errorf("%w. %s", err, diagnosis.Find(last))
		}
	}
	if err != nil {
		return fmt.Errorf("modeldistribution %s/%s: %w", a.Namespace, a.Name, err)
	}
	if f := diagnosis.Find(last); f.State == diagnosis.StateHeld || diagnosis.SignatureWarning(last) != "" {
		lines.warn(last, f)
	}
	return nil
}

// needsSignature reports whether the wait lasts until somebody signs d, or corrects the way of its signature.
func needsSignature(d *v1alpha1.ModelDistribution, f diagnosis.Finding) bool {
	reason, _ := conditions.ProblemOf(d)
	nodesRefuse := f.State == diagnosis.StateHeld && reason == conditions.ReasonNotSigned
	return f.IsHeldAt(v1alpha1.ConditionSigned) || nodesRefuse
}

// isSettled reports whether there is nothing to wait for: d is Ready, or it cannot become Ready without user action. In
// the second case, isSettled also returns an error.
func isSettled(d *v1alpha1.ModelDistribution) (bool, error) {
	switch f := diagnosis.Find(d); {
	case f.State == diagnosis.StateReady, f.State == diagnosis.StateIdle, f.State == diagnosis.StateHeld && diagnosis.FindReady(d) != nil:
		return true, nil
	case f.State == diagnosis.StatePaused, f.State == diagnosis.StateDeleting, f.State == diagnosis.StateHeld && d.Status.Phase == v1alpha1.PhaseFailed:
		return true, errors.New(f.String())
	}
	return false, nil
}

// waitLines prints the progress of ModelDistributions: a new line for each change, or, for a single one on a terminal, one
// line that is rewritten.
type waitLines struct {
	out     io.Writer
	rewrite bool

	mu   sync.Mutex
	last map[selection]string
}

func (l *waitLines) print(d *v1alpha1.ModelDistribution) {
	l.mu.Lock()
	defer l.mu.Unlock()
	key, line := selection{d.Namespace, d.Name}, waitLine(d)
	if l.last == nil {
		l.last = map[selection]string{}
	}
	if l.last[key] == line {
		return
	}
	l.last[key] = line
	if l.rewrite {
		// Go to the beginning of the line and clear it. Switch off wrapping, because only the last row of a wrapped line would
		// be cleared the next time.
		fmt.Fprint(l.out, "\r\x1b[K\x1b[?7l"+line+"\x1b[?7h")
		return
	}
	fmt.Fprintln(l.out, line)
}

// warn prints a problem of a ModelDistribution that does not make the wait fail.
func (l *waitLines) warn(d *v1alpha1.ModelDistribution, f diagnosis.Finding) {
	l.note(fmt.Sprintf("warning: modeldistribution %s/%s: %s", d.Namespace, d.Name, f))
}

// note prints a line that stays.
func (l *waitLines) note(text string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.end()
	l.last = nil
	fmt.Fprintln(l.out, text)
}

// end ends a line that was rewritten.
func (l *waitLines) end() {
	if l.rewrite && len(l.last) > 0 {
		fmt.Fprintln(l.out)
	}
}

// waitLine returns the progress of d in one line, such as
//
//	default/qwen3-8b-v1: Packing, packed 50% (256MiB/s, 32s left), registries 0/2
func waitLine(d *v1alpha1.ModelDistribution) string {
	s := d.Status.Summary
	parts := []string{fmt.Sprintf("%s/%s: %s", d.Namespace, d.Name, diagnosis.PhaseOf(d))}
	if s.Packed != "" {
		packed := "packed " + s.Packed
		if p := d.Status.Packing; p != nil && p.BytesPerSecond > 0 && d.Status.Digest == "" {
			packed += fmt.Sprintf(" (%s/s, %s left)", words.Bytes(p.BytesPerSecond), diagnosis.PackingTimeText(p))
		}
		parts = append(parts, packed)
	}
	for _, part := range []struct{ name, value string }{{"registries", s.Registries}, {"clusters", s.Clusters}, {"preloaded", s.Preloaded}} {
		if part.value != "" {
			parts = append(parts, part.name+" "+part.value)
		}
	}
	return words.OneLine(strings.Join(parts, ", "))
}
