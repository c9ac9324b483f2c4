package distribution

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/record"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/source/modelhub/clientcache"
	"github.com/shoal-project/shoal/internal/text/words"
)

// Refresh moves models that Pods have named to the present files of their source, and waits until new Pods get these.
// what is an entry of the annotation shoal.dev/use, or the name of a ModelDistribution.
func (c *Client) Refresh(ctx context.Context, what string, out, progress io.Writer) error {
	return c.requestRefresh(ctx, what, false, out, progress)
}

// UndoRefresh is like Refresh, but moves the models to the revisions that they have had before.
func (c *Client) UndoRefresh(ctx context.Context, what string, out, progress io.Writer) error {
	return c.requestRefresh(ctx, what, true, out, progress)
}

func (c *Client) requestRefresh(ctx context.Context, what string, undo bool, out, progress io.Writer) error {
	all, _, err := c.list(ctx, selection{namespace: c.namespace})
	if err == nil {
		all, err = chooseToRefresh(all, what)
	}
	if err != nil {
		return err
	}
	request := rand.Text()
	if undo {
		request = v1alpha1.UndoPrefix + request
		all = slices.DeleteFunc(all, func(d *v1alpha1.ModelDistribution) bool { return len(d.Status.Earlier) == 0 })
		if len(all) == 0 {
			return fmt.Errorf("no earlier revision of %s is known: name a commit in the annotation of its Pods", what)
		}
	}
	patch := fmt.Appendf(nil, `{"metadata":{"annotations":{%q:%q}}}`, v1alpha1.RefreshAnnotation, request)
	for _, d := range all {
		_, err := c.distributions.Namespace(d.Namespace).Patch(ctx, d.Name, types.MergePatchType, patch, metav1.PatchOptions{})
		if err != nil {
			return readable(err)
		}
	}
	for _, d := range all {
		err = errors.Join(err, c.awaitRefresh(ctx, d, out, &waitLines{out: progress}))
	}
	return err
}

func chooseToRefresh(all []*v1alpha1.ModelDistribution, what string) ([]*v1alpha1.ModelDistribution, error) {
	// The models of one source move together, whichever files they choose.
	q, err := parseExactly(what, sameOrigin)
	if err != nil {
		return nil, err
	}
	all = slices.DeleteFunc(all, func(d *v1alpha1.ModelDistribution) bool { return !modeluse.IsGenerated(d) })
	if named := q.filter(all); isName(what) && len(named) == 1 {
		q.sources = append(q.sources, &named[0].Spec.ModelSource)
		if isPinned(named[0]) { // only its packing rules can change
			all = named
		}
	}
	all = q.filter(all)
	if len(all) == 0 {
		return nil, fmt.Errorf("no Pod has named %s in this namespace: check --namespace, and see the models with shoal status", what)
	}
	if slices.ContainsFunc(all, cannotMove) {
		return nil, fmt.Errorf("%s names a commit or digest, which cannot move: change the annotation of its Pods", what)
	}
	return all, nil
}

// cannotMove reports whether neither the source nor newer packing rules can give d other files.
func cannotMove(d *v1alpha1.ModelDistribution) bool {
	s := d.Spec.ModelSource
	choosesCopies := s.Weights == v1alpha1.WeightsOne || s.Quantization != ""
	return isPinned(d) && !choosesCopies
}

// isPinned reports whether d names the digest of an image, or at least 7 digits of its commit.
func isPinned(d *v1alpha1.ModelDistribution) bool {
	var named v1alpha1.Revision
	switch s := d.Spec.ModelSource; {
	case s.Image != nil:
		return record.PinOf(&s) != ""
	case s.HuggingFace != nil:
		named = s.HuggingFace.Revision
	case s.ModelScope != nil:
		named = s.ModelScope.Revision
	}
	commit := d.Status.Revision
	return len(named) >= 7 && clientcache.IsCommit(commit) && strings.HasPrefix(commit, string(named))
}

func describeMove(before, now *v1alpha1.ModelDistribution) string {
	from, to := record.ImageOf(before), record.ImageOf(now)
	// An idle model has no digest yet for the files of newer rules.
	hasOtherFiles := from.PackingRules != to.PackingRules && from.Digest != to.Digest
	undo := fmt.Sprintf("New Pods get these files\nTo go back, run: shoal refresh --undo --namespace %s %s\n", now.Namespace, now.Name)
	switch was := before.Status.Revision; {
	case was != "" && was != now.Status.Revision:
		return fmt.Sprintf("%s has moved from %s to %s. %s", now.Name, was, now.Status.Revision, undo)
	case from.Revision != "" && hasOtherFiles:
		return fmt.Sprintf("%s stays at %s, but the packing rules %d choose other files. %s", now.Name, was, max(to.PackingRules, 1), undo)
	}
	return fmt.Sprintf("%s has not moved: it is at %s\n", now.Name, now.Status.Revision)
}

func (c *Client) awaitRefresh(ctx context.Context, before *v1alpha1.ModelDistribution, out io.Writer, lines *waitLines) error {
	now := before
	err := c.follow(ctx, selection{before.Namespace, before.Name}, func(all []*v1alpha1.ModelDistribution) (bool, error) {
		if len(all) == 0 {
			return false, errors.New("it was deleted")
		}
		now = all[0]
		lines.print(now)
		if now.Status.Digest == "" && now.Status.Recorded == nil { // its first packing may fail
			return isSettled(now)
		}
		return now.Status.Refreshed == now.Annotations[v1alpha1.RefreshAnnotation], nil
	})
	if err != nil {
		return fmt.Errorf("modeldistribution %s/%s: %w", now.Namespace, now.Name, err)
	}
	if problem := now.Status.RefreshError; problem != "" {
		return fmt.Errorf("%s stays at %s: %s", now.Name, now.Status.Revision, problem)
	}
	if err := c.waitFor(ctx, &applied{Namespace: now.Namespace, Name: now.Name}, 0, lines); err != nil {
		return err
	}
	settled, _, err := c.list(ctx, selection{now.Namespace, now.Name}) // the user may lack the right to get
	if err != nil {
		return err
	}
	fmt.Fprint(out, describeMove(before, now))
	for _, d := range settled {
		for _, text := range modeluse.OnEarlierRevisions(d) {
			fmt.Fprintln(out, words.OneLine(text))
		}
	}
	return nil
}
