package choice

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/source"
)

const (
	// Limits of a file that is parsed. Nodes refuse a model.sig of more than maxRead bytes.
	minRead, maxRead, maxItems = 24, 8 << 20, 100_000
	// modelSig is the signature of OpenSSF's model signing. It is valid only with all files that it lists.
	modelSig = "model.sig"
)

// Listed is what a source has listed.
type Listed struct {
	Files []model.File // that the patterns choose
	Open  func(ctx context.Context, path string) (io.ReadCloser, error)
	// Scheme and Name are those of a model on a hub, such as "hf://" and "Qwen/Qwen3-8B", or "".
	Scheme, Name string
	// Downloads returns the folders that Hugging Face's client has filled. It may be nil.
	Downloads func() []Download
}

// Outcome is the result of a source's last listing. The zero value has none.
type Outcome struct{ last atomic.Pointer[inventory] }

// LeftOut returns the weights that the options have left out.
func (o *Outcome) LeftOut() []string { return cmp.Or(o.last.Load(), &inventory{}).leftOut }

// ChangedByRules says how the files differ from those of model.Rules2. It is "" if they do not.
func (o *Outcome) ChangedByRules() string { return cmp.Or(o.last.Load(), &inventory{}).change }

// Source is a publish.Source. This package knows something of it only if it embeds an Outcome.
type Source interface {
	List(ctx context.Context) ([]model.File, error)
}

// inventoryOf returns the result of a source's last listing, or nil.
func inventoryOf(source Source) *inventory {
	if s, ok := source.(interface{ lastInventory() *inventory }); ok {
		return s.lastInventory()
	}
	return nil
}

func (o *Outcome) lastInventory() *inventory { return o.last.Load() }

// Excludes reports whether an exclude pattern of a listed source matches a file, which need not exist.
func Excludes(source Source, file string) bool {
	v := inventoryOf(source)
	return v != nil && v.excludes(file)
}

// inventory describes the files that the patterns and the quantization choose.
type inventory struct {
	Listed
	*Choice
	matched []model.File      // by the patterns alone
	sizes   map[string]int64  // by path
	sets    map[string]set    // by setName
	copies  map[string]string // the sets that are second copies, each with the one that replaces it
	leftOut []string
	change  string
}

// Narrow returns the files that remain after the options Quantization and OneCopy, and records them
// in into. They depend only on names, sizes and model.sig. Another result needs new packing rules.
func (c *Choice) Narrow(ctx context.Context, from Listed, into *Outcome) (kept []model.File, err error) {
	v := &inventory{Listed: from, Choice: c, matched: from.Files, sizes: map[string]int64{}}
	isRules3 := cmp.Or(c.globs.Rules, model.CurrentRules) >= model.Rules3
	byRules2, err := chooseGGUFByRules2(from.Files, c.globs.Quantization)
	if v.Files = byRules2; isRules3 {
		v.Files, err = c.chooseGGUF(from.Files, c.globs.Quantization)
	}
	if err != nil {
		return nil, err
	}
	for _, f := range v.Files {
		v.sizes[f.Path] = f.Size
	}
	kept, v.sets = v.Files, groupSets(v.Files)
	copies := findCopies(v.sets) // no GGUF file takes part, so all rules find the same
	if len(copies) > 0 && v.sizes[modelSig] > 0 {
		text, err := v.read(ctx, modelSig)
		if err != nil && c.globs.OneCopy {
			return nil, fmt.Errorf("read %s: %w", modelSig, err)
		}
		keepSigned(copies, text)
	}
	if v.copies = copies; isRules3 {
		v.copies = v.sureCopies(copies)
	}
	if c.globs.OneCopy {
		kept, byRules2 = withoutCopies(kept, v.copies), withoutCopies(byRules2, copies)
	}
	v.leftOut = missingIn(kept, from.Files)
	v.change = describeChange(missingIn(byRules2, from.Files), v.leftOut)
	into.last.Store(v)
	return kept, nil
}

// isNamedInFull reports whether an include pattern has the whole name of a file. A question mark
// may stand in it, because the annotation has no other way to write a space.
func (c *Choice) isNamedInFull(file string) bool {
	return slices.ContainsFunc(c.globs.Include, func(pattern string) bool {
		name := path.Base(pattern)
		matches := func(pattern, file string) bool { return source.Globs{Include: []string{pattern}}.Match(file) }
		return !strings.Contains(name, "*") && matches(name, path.Base(file)) && matches(pattern, file)
	})
}

// describeChange compares two sorted lists of files that are left out.
func describeChange(before, now []string) string {
	without := func(all, some []string) []string {
		return slices.DeleteFunc(slices.Clone(all), func(file string) bool {
			_, found := slices.BinarySearch(some, file)
			return found
		})
	}
	var changes []string
	if added := without(before, now); len(added) > 0 {
		changes = append(changes, "keep "+Names(seriesOf(added)))
	}
	if removed := without(now, before); len(removed) > 0 {
		changes = append(changes, "leave out "+Names(seriesOf(removed)))
	}
	return strings.Join(changes, ", and ")
}

// read returns nil for a file that is absent, too large, or too short to name anything.
func (v *inventory) read(ctx context.Context, file string) ([]byte, error) {
	if v.sizes[file] < minRead || v.sizes[file] > maxRead {
		return nil, nil
	}
	r, err := v.Open(ctx, file)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return io.ReadAll(io.LimitReader(r, v.sizes[file]))
}

// missingIn returns the paths of all that part lacks. Both have the same order.
func missingIn(part, all []model.File) (paths []string) {
	for _, f := range all {
		if len(part) > 0 && part[0].Path == f.Path {
			part = part[1:]
		} else {
			paths = append(paths, f.Path)
		}
	}
	slices.Sort(paths)
	return paths
}

func bytesOf(files []model.File) (sum int64) {
	for _, f := range files {
		sum += f.Size
	}
	return sum
}
