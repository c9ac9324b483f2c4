package choice_test

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/choice"
	"github.com/shoal-project/shoal/internal/source"
)

// repository is a model on a hub.
type repository struct {
	name, needs string
	rules       model.Rules
	isCopy      bool // in a folder or a bucket
	files       []model.File
	content     map[string]string
	read        map[string]bool // by its quick start
}

var series = regexp.MustCompile(`\{1\.\.(\d+)\}`)

func (r *repository) add(file string, size int64, read bool, content string) {
	if r.content == nil {
		r.content, r.read = map[string]string{}, map[string]bool{}
	}
	m := series.FindStringSubmatch(file)
	if m == nil {
		r.files, r.content[file], r.read[file] = append(r.files, model.File{Path: file, Size: size}), content, read
		return
	}
	count, _ := strconv.Atoi(m[1])
	for i := range count {
		r.add(strings.Replace(file, m[0], fmt.Sprintf("%05d", i+1), 1), size, read, content)
	}
}

func popularModels(t *testing.T) (all []*repository) {
	text, err := os.ReadFile("testdata/models.txt")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		switch words := append(strings.SplitN(strings.TrimSpace(line), " ", 4), "", ""); words[0] {
		case "=":
			all = append(all, &repository{name: words[1], needs: strings.TrimSpace(words[2] + " " + words[3])})
		case "+", "-":
			size, err := strconv.ParseInt(strings.TrimPrefix(words[1], "~"), 10, 64)
			if err != nil {
				t.Fatal(err)
			}
			all[len(all)-1].add(words[2], size, words[0] == "+", strings.ReplaceAll(words[3], `\n`, "\n"))
		}
	}
	return all
}

// listedSource is a source that has been listed.
type listedSource struct {
	choice.Source
	choice.Outcome
}

// packed is the result of a listing.
type packed struct {
	files  []model.File
	advice []string
	others string // the further entries of the annotation
	gaps   choice.Gaps
	err    error

	leftOut, change string
}

func (p packed) paths() []string { return choice.MissingIn(nil, p.files) }

// pack lists r as the annotation "hf://NAME WORDS" does.
func (r *repository) pack(t testing.TB, words string) (p packed) {
	t.Helper()
	models, err := modeluse.Parse("hf://" + r.name + " " + words)
	if err != nil {
		t.Fatalf("%s: %v", words, err)
	}
	m := models[0]
	for _, other := range models[1:] {
		p.others = strings.TrimSpace(p.others + " " + other.String())
	}
	c := choice.ForRemote(source.Globs{
		Include: m.Include, Exclude: m.Exclude, OneCopy: m.Weights == modeluse.OneCopy, Quantization: m.Quantization,
		Rules: r.rules,
	})
	listed := choice.Listed{Name: r.name, Open: func(_ context.Context, file string) (io.ReadCloser, error) {
		return io.NopCloser(strings.NewReader(r.content[file])), nil
	}}
	if listed.Scheme = "hf://"; r.isCopy {
		listed.Scheme, listed.Name = "", ""
	}
	for _, f := range r.files {
		if c.AddFile(f.Path) {
			listed.Files = append(listed.Files, f)
		}
	}
	var outcome listedSource
	p.files, p.err = c.Narrow(t.Context(), listed, &outcome.Outcome)
	if p.gaps, err = choice.FindGaps(t.Context(), &outcome); err != nil {
		t.Fatal(err)
	}
	p.advice, p.leftOut, p.change = outcome.Advice(t.Context()), outcome.DescribeLeftOut(400), outcome.ChangedByRules()
	return p
}

const add, save = ". Add: ", ". To save space, add: "

func (p packed) remedies(lead string) (all []string) {
	for _, text := range p.advice {
		if _, words, ok := strings.Cut(text, lead); ok {
			all = append(all, words)
		}
	}
	return all
}

// follow returns words with the first advice to save space, and all advice to add something.
func (r *repository) follow(t *testing.T, words string) string {
	p := r.pack(t, words)
	space := p.remedies(save)
	return strings.Join(slices.Concat([]string{words}, space[:min(len(space), 1)], p.remedies(add)), " ")
}

// usage counts bytes.
type usage struct{ packed, unread int64 }

func (u usage) percent() float64 { return 100 * float64(u.unread) / float64(u.packed) }

func (u usage) String() string {
	return fmt.Sprintf("%6.1f GB, %4.1f %% unread", float64(u.packed)/1e9, u.percent())
}

// measure fails if a file is missing that the quick start reads.
func (r *repository) measure(t *testing.T, words string) (u usage) {
	t.Helper()
	p := r.pack(t, words)
	for _, f := range r.files {
		switch kept := slices.Contains(p.files, f); {
		case !kept && r.read[f.Path]:
			t.Errorf("%s %s lacks %s: %v", r.name, words, f.Path, p.err)
		case kept && !r.read[f.Path]:
			u.unread += f.Size
		}
	}
	u.packed = choice.BytesOf(p.files)
	return u
}

func TestPopularModels(t *testing.T) {
	models := popularModels(t)
	var sums [3]usage
	t.Logf("%-42s %-25s %-25s %s", "", "only the name", "weights=one", "with the first advice")
	for _, r := range models {
		for _, start := range []string{"", "weights=one"} {
			words := r.follow(t, start)
			p, u := r.pack(t, words), r.measure(t, words)
			if u.percent() > 10 && len(choice.GroupSets(r.files)) > 0 {
				t.Errorf("%s %s: %s", r.name, words, u)
			}
			if p.others != r.needs || len(r.pack(t, start).remedies(add)) > 1 {
				t.Errorf("%s needs %q, and gets %q", r.name, r.needs, p.advice)
			}
			if again := p.remedies(save); len(again) > 0 {
				t.Errorf("%s %s: more advice: %q", r.name, words, again)
			}
			if vocabulary := strings.Contains(fmt.Sprint(p.advice), "TIKTOKEN"); vocabulary != strings.Contains(r.name, "gpt-oss") {
				t.Errorf("%s: %q", r.name, p.advice)
			}
		}
		if all := r.pack(t, ""); !slices.Equal(all.files, r.files) {
			t.Errorf("%s: without options, the files are %q", r.name, all.paths())
		}
		row := [3]usage{r.measure(t, ""), r.measure(t, "weights=one"), r.measure(t, r.follow(t, "weights=one"))}
		for i, u := range row {
			sums[i] = usage{sums[i].packed + u.packed, sums[i].unread + u.unread}
		}
		t.Logf("%-42s %s  %s  %s %s", r.name, row[0], row[1], row[2], strings.TrimPrefix(r.follow(t, "weights=one"), "weights=one"))
	}
	t.Logf("%-42s %s  %s  %s", "all", sums[0], sums[1], sums[2])
	if len(models) != 15 || sums[2].percent() > 10 {
		t.Errorf("%d models: %s", len(models), sums[2])
	}
}

// TestNarrowPatternsOfPopularModels: one round of advice brings back all that the patterns have dropped.
func TestNarrowPatternsOfPopularModels(t *testing.T) {
	for _, r := range popularModels(t) {
		for _, include := range []string{"*.json,*.safetensors", "*.safetensors"} {
			words := "weights=one include=" + include + ",*.bin,*.pt,*.gguf,*.yaml"
			r.measure(t, r.follow(t, words))
		}
	}
}

// TestRandomLists takes random parts of the popular models, in random order.
func TestRandomLists(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for _, whole := range popularModels(t) {
		for range 20 {
			r := *whole
			r.files = slices.DeleteFunc(slices.Clone(r.files), func(model.File) bool { return random.IntN(6) == 0 })
			before := r.pack(t, "weights=one")
			random.Shuffle(len(r.files), func(i, j int) { r.files[i], r.files[j] = r.files[j], r.files[i] })
			p := r.pack(t, "weights=one")
			if !slices.Equal(p.paths(), before.paths()) || !slices.Equal(p.advice, before.advice) {
				t.Errorf("%s: the order matters: %q, %q", r.name, before.advice, p.advice)
			}
			for _, f := range r.files {
				if !slices.Contains(p.files, f) && (r.read[f.Path] || !choice.IsWeights(f.Path)) {
					t.Errorf("%s: %s is left out of %q", r.name, f.Path, choice.MissingIn(nil, r.files))
				}
			}
			for _, words := range r.pack(t, "").remedies(save) {
				next := r.pack(t, words)
				if len(choice.GroupSets(next.files)) == 0 || choice.BytesOf(next.files) >= choice.BytesOf(r.files) || len(next.remedies(add)) > len(p.remedies(add)) {
					t.Errorf("%s %s leaves %q, with %q", r.name, words, next.paths(), next.advice)
				}
				for name, s := range choice.GroupSets(next.files) {
					if s != choice.GroupSets(r.files)[name] {
						t.Errorf("%s %s leaves a part of %s", r.name, words, name)
					}
				}
			}
			r.files = p.files
			if again := r.pack(t, "weights=one"); !slices.Equal(again.files, p.files) {
				t.Errorf("%s: a second choice leaves %q of %q", r.name, again.paths(), p.paths())
			}
		}
	}
}
