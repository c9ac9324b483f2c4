package peer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/selection"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/stream"
	"github.com/shoal-project/shoal/peer/csi"
	"github.com/shoal-project/shoal/peer/internal/image"
	"github.com/shoal-project/shoal/peer/internal/nodereport"
	"github.com/shoal-project/shoal/tracker/wire"
)

// Each model of a selection is a volume of its own, a part. So it is fetched, pinned, saved and repaired like any
// mounted model. A part is pinned and saved before it is shown, and released only after it was taken out.

const (
	// DefaultMaxSelected is the default of Config.MaxSelected.
	DefaultMaxSelected = 256
	// readTime is how long a folder stays whole after it was taken out, for those who have opened it.
	readTime = 5 * time.Minute
	// basePatience is when a Pod is told that its base model is missing. The kubelet may pause for two minutes.
	basePatience = 5 * time.Minute
)

// part is the state of a volume that belongs to a selection. Only that selection changes it.
type part struct {
	partOf, folder string // the selection's target, and the name in it

	tried    view // with which the folder was last shown, or refused
	wasShown bool
	missing  error     // why it is not shown
	outSince time.Time // zero until it is taken out
}

// view is what the content of a part's folder depends on.
type view struct {
	dir         string
	withdrawals int
	spec        selection.Spec
}

// partsOf returns the parts of a selection. p.mu is held.
func (p *Peer) partsOf(target string) (parts []*volume) {
	for _, v := range p.volumes {
		if v.partOf != "" && v.partOf == target {
			parts = append(parts, v)
		}
	}
	slices.SortFunc(parts, func(a, b *volume) int { return cmp.Compare(a.Target, b.Target) })
	return parts
}

// want applies an answer of the tracker. Parts that are not wanted any more lose their Model, and with it their task.
func (s *selector) want(models []wire.DesiredModel) {
	p := s.peer
	p.mu.Lock()
	had := map[string]int{}
	for _, v := range p.partsOf(s.Target) {
		if v.Model != "" {
			had[v.folder] = 1
		}
		v.Model, v.restored = "", true
	}
	// Beyond the limit, a new model must not displace one that is in use.
	slices.SortStableFunc(models, func(a, b wire.DesiredModel) int { return had[b.ObjectName] - had[a.ObjectName] })
	s.answered, s.wanted, s.surplus = true, map[string]bool{}, max(0, len(models)-p.cfg.MaxSelected)
	models = models[:len(models)-s.surplus]
	s.byAge = newestFirst(models)
	for _, m := range models {
		target := s.Target + "#" + m.ObjectName + "#" + wire.ImageID(m.Reference)
		v := p.volumes[target]
		if v == nil {
			v = &volume{Volume: csi.Volume{Target: target, Pod: s.Pod, Model: m.Name}, reference: m.Reference, requested: time.Now()}
			v.partOf, v.folder, p.volumes[target] = s.Target, m.ObjectName, v
			p.cfg.Hurry()
			p.checkSignatureAgain(v)
		}
		v.Model, v.outSince, s.wanted[v.folder] = m.Name, time.Time{}, true
	}
	p.mu.Unlock()
	p.notifyVolumesChanged()
	s.saved = false
}

// save writes only after a change or a failure.
func (s *selector) save() (err error) {
	if !s.saved {
		s.peer.pinning.Lock()
		defer s.peer.pinning.Unlock()
		err = s.peer.saveVolumes()
		s.saved = err == nil
	}
	return err
}

// update shows what has arrived, and takes out the rest. With recheck, it also compares the folders that are shown.
func (s *selector) update(ctx context.Context, recheck bool) {
	p := s.peer
	p.mu.Lock()
	parts := p.partsOf(s.Target)
	spec := s.resolveBase()
	p.mu.Unlock()
	age := p.now().Sub(s.began)
	waits := !s.answered && age < trackerPatience
	var problems []string
	switch {
	case !s.answered && !waits:
		problems = append(problems, "the tracker does not say which models match: it is away")
	case spec.LacksCommit() && age > basePatience:
		problems = append(problems, "the Pod has not mounted a volume with the huggingFaceName "+spec.BaseNames()[0])
	case s.surplus > 0:
		problems = append(problems, fmt.Sprintf(
			"%d models match, and the limit is %d (the chart's value peer.maxSelectedModels, --max-selected-models)",
			p.cfg.MaxSelected+s.surplus, p.cfg.MaxSelected))
	}
	s.pinNewParts(ctx, parts)
	if err := s.save(); err != nil { // its text has a random name, and would make a new Event each time
		problems = append(problems, "the node's disk is full or fails")
	}
	current := map[string]bool{}
	for _, v := range parts {
		if v.Model == "" {
			v.tried.dir = "" // it may be wanted again
			continue
		}
		current[v.folder] = s.showPart(ctx, v, spec, recheck)
		if v.missing != nil {
			problems = append(problems, v.folder+": "+v.missing.Error())
		}
		waits = waits || !current[v.folder] && v.missing == nil
	}
	if ctx.Err() != nil {
		return
	}
	if err := s.takeOut(parts, current, waits); err != nil {
		problems = append(problems, err.Error())
	}
	s.report(strings.Join(problems, "; "))
	if !waits {
		s.settle()
	}
}

// pinNewParts lets one write save all parts that have arrived. showPart would save each of them.
func (s *selector) pinNewParts(ctx context.Context, parts []*volume) {
	for _, v := range parts {
		if v.Model == "" || v.manifest != "" || v.missing != nil {
			continue
		}
		s.peer.mu.Lock()
		t := s.peer.taskOf(v)
		s.peer.mu.Unlock()
		if t != nil && t.availableAt() != "" {
			_, _ = s.handOut(ctx, v, t) // showPart tries again, and reports the error
		}
	}
}

// handOut is Peer.handOut for a part, which is saved by the next call of save.
func (s *selector) handOut(ctx context.Context, v *volume, t *task) (string, error) {
	before := v.manifest
	dir, err := s.peer.handOut(ctx, v, t)
	if err != nil || v.manifest != before {
		s.saved = false
	}
	return dir, err
}

// showPart reports whether the part's folder is up to date. If that has failed, v.missing says why.
func (s *selector) showPart(ctx context.Context, v *volume, spec selection.Spec, recheck bool) bool {
	p := s.peer
	p.mu.Lock()
	t := p.taskOf(v)
	p.mu.Unlock()
	if t == nil || v.wasShown && t.isRefused() { // unsignedMounts reports a folder that stays
		return false
	}
	now := view{dir: t.availableAt(), spec: spec}
	if now.dir == "" {
		// The first cause stays. The text can change with each try, and would make a new Event.
		v.tried.dir, v.missing = "", cmp.Or(v.missing, t.lastingFailure())
		return false
	}
	if now.withdrawals = p.checker.Withdrawals(image.ManifestOf(now.dir)); now == v.tried && !recheck {
		return v.missing == nil
	}
	dir, err := s.handOut(ctx, v, t)
	if err == nil && (dir == "" || spec.LacksCommit()) { // the task inspects the files, or the base model comes later
		v.tried.dir = ""
		return false
	}
	if err == nil {
		err = s.save()
	}
	var texts map[string]string
	if err == nil && spec.BaseModel != "" {
		texts, err = adapterConfig(dir, spec)
	}
	if err == nil {
		err = s.folder.Show(ctx, v.folder, dir, texts, s.label)
		v.wasShown = v.wasShown || err == nil
	}
	if err == nil || v.missing == nil || now != v.tried {
		v.tried, v.missing = now, err
	}
	return err == nil
}

// lastingFailure returns why waiting for the model makes no sense, or nil.
func (t *task) lastingFailure() error {
	if err := t.failure(); err != nil && !registry.Unavailable(err) {
		return nodereport.WithReason(err)
	}
	m, _ := t.progress()
	t.mu.Lock()
	defer t.mu.Unlock()
	if cause := t.stall.cause; m.Stuck != "" && cause.Reason != "" {
		return errors.New(cause.What) // the volume's report has its own remedy
	}
	return nil
}

// takeOut hides the folders that are damaged or not wanted, and releases the parts that nobody reads any more. An earlier
// version stays until its folder is current. waits means that a model is on its way.
func (s *selector) takeOut(parts []*volume, current map[string]bool, waits bool) error {
	p := s.peer
	damaged := map[string]bool{}
	for _, v := range parts {
		if v.wasShown && v.outSince.IsZero() && !current[v.folder] &&
			(p.checker.Withdrawals(v.manifest) != v.tried.withdrawals || p.checker.CauseOfDamage(v.manifest, "") != "") {
			damaged[v.folder] = true
		}
	}
	// The link moves first, so it never leads nowhere.
	latest, linkErr := s.moveLatest(current, damaged, waits)
	unwanted := func(folder string) bool { return s.answered && !s.wanted[folder] && folder != latest }
	err := s.folder.Hide(func(name string) bool {
		if name == store.LatestLink && s.folder.Latest() != "" {
			return latest == ""
		}
		return unwanted(name) || damaged[name]
	})
	if err != nil {
		return err
	}
	var over []string
	for _, v := range parts {
		switch {
		case v.Model != "":
		case !v.wasShown || !v.outSince.IsZero() && p.now().Sub(v.outSince) > readTime:
			over = append(over, v.Target)
		case v.outSince.IsZero() && (current[v.folder] || unwanted(v.folder)):
			v.outSince = p.now()
		}
	}
	return errors.Join(linkErr, s.folder.Sweep(p.now().Add(-readTime)), p.forgetVolumes(over...))
}

// resolveBase fills in the commit of the base model. Admission cannot know it, because the model may not be packed yet.
// The placeholder stays until the kubelet has asked for the Pod's volume with that model. Peer.mu is held.
func (s *selector) resolveBase() selection.Spec {
	spec := s.Selection
	if !spec.LacksCommit() {
		return spec
	}
	name := spec.BaseNames()[0]
	ofPod := filepath.Dir(filepath.Dir(s.Target)) + "/" // a target is pods/UID/volumes/kubernetes.io~csi/NAME/mount
	var commit string
	for _, v := range s.peer.volumes {
		if strings.EqualFold(v.HuggingFaceName, name) && strings.HasPrefix(v.Target, ofPod) {
			_, ofImage, _ := strings.Cut(string(v.manifest), ":") // see hubcache.Cache.Layout
			commit = max(commit, cmp.Or(v.Commit, fmt.Sprintf("%.40s", ofImage)))
		}
	}
	if commit != "" {
		spec.BaseModelPath = strings.ReplaceAll(spec.BaseModelPath, selection.CommitPlaceholder, commit)
	}
	return spec
}

// adapterConfig returns the file that a volume with a base model shows instead of the adapter's own.
func adapterConfig(dir string, spec selection.Spec) (map[string]string, error) {
	f, err := os.OpenInRoot(dir, selection.ConfigFile) // the image of another tool may have symbolic links
	if errors.Is(err, fs.ErrNotExist) {
		return nil, errors.New("it has no " + selection.ConfigFile + " to compare with the volume's baseModel")
	}
	if err != nil {
		return nil, err
	}
	defer f.Close()
	config, err := stream.ReadAll(f, selection.MaxConfig)
	if err != nil {
		return nil, fmt.Errorf("read its %s: %w", selection.ConfigFile, err)
	}
	config, err = spec.RewriteConfig(config)
	return map[string]string{selection.ConfigFile: string(config)}, err
}
