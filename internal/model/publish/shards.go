package publish

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/choice"
	"github.com/shoal-project/shoal/internal/model/weights"
	"github.com/shoal-project/shoal/internal/stream"
	"github.com/shoal-project/shoal/internal/text/userinput"
)

// maxShards is the highest number of files in a series. Names that claim more do not count as shards.
const maxShards = 100_000

// maxIndexItems limits the lists in the metadata of an index. Most indexes have none.
const maxIndexItems = 1_000_000

var (
	// shardName matches model-00001-of-000163.safetensors, model-1-of-61.safetensors and
	// model.gguf.part1of2. Its groups are prefix, number, suffix and count.
	shardName = regexp.MustCompile(`^(.*\D|)(\d+)([-_]?of[-_]?(\d+)(?:\..*)?)$`)
	// shardWord tells short numbers of shards from those in epoch-3-of-10.pt.
	shardWord = regexp.MustCompile(`(model|weights|consolidated|shard|part|split)[-_.]?$`)
	// indexName also matches the variants of diffusers, such as model.safetensors.index.fp16.json.
	indexName = regexp.MustCompile(`\.index(\.\w+)?\.json$`)
)

// series is a set of files whose paths differ only in a number.
type series struct {
	prefix, suffix string
	count          int
}

// parseShard returns the series of a file, and its number as it is written.
func parseShard(file string) (s series, number string, ok bool) {
	dir, name := path.Split(file)
	if !strings.Contains(name, "of") {
		return series{}, "", false
	}
	m := shardName.FindStringSubmatch(name)
	if m == nil {
		return series{}, "", false
	}
	count, err := strconv.Atoi(m[4])
	ofWeights := weights.Named(name) || weights.Named(strings.TrimSuffix(name, path.Ext(name)))
	ok = len(m[2]) >= 5 || ofWeights && (strings.HasPrefix(m[4], "00") || shardWord.MatchString(m[1]))
	return series{dir + m[1], m[3], count}, m[2], ok && err == nil && count <= maxShards
}

// shardCheck finds the files that indexes and numbered names ask for in vain.
type shardCheck struct {
	*findings
	there   map[string]bool
	missing map[string]string // the missing file -> a file that shows that it should exist
	// named are the existing files that indexes name, and indexed the folders of the complete indexes.
	named, indexed map[string]bool
	// weightsIn are the folders with weights, and weightsBelow also their parents.
	weightsIn, weightsBelow map[string]bool
	leftOut                 []string // second copies of the weights, whose indexes stay
	notExcluded             func(file string) bool
}

func newShardCheck(found *findings, files []model.File) *shardCheck {
	c := &shardCheck{
		findings: found, there: make(map[string]bool, len(files)), missing: map[string]string{},
		named: map[string]bool{}, indexed: map[string]bool{},
		weightsIn: map[string]bool{}, weightsBelow: foldersAboveWeights(files),
	}
	for _, f := range files {
		c.there[f.Path] = true
		if weights.Likely(f.Path, f.Size) {
			c.weightsIn[path.Dir(f.Path)] = true
		}
	}
	return c
}

func (c *shardCheck) addMissing(file, by string) {
	if c.missing[file] == "" && len(c.missing) < maxProblems {
		c.missing[file] = by
	}
}

// checkIndex checks the files that an index names.
func (c *shardCheck) checkIndex(index string, text []byte) {
	text = userinput.Text(text)
	names, err := parseIndex(text)
	ofWeights := weights.Named(indexName.ReplaceAllString(index, ""))
	switch {
	case ofWeights && errors.Is(err, io.ErrUnexpectedEOF):
		c.refuse("%s ends in the middle: download it again", index)
	case ofWeights && err != nil && utf8.Valid(text) && !bytes.HasPrefix(bytes.TrimSpace(text), []byte("{")):
		c.refuse("%s is no JSON object: it may be a web page or an error that a download has saved; download it again", index)
	case ofWeights && err != nil:
		c.warn("%s is not checked, because it is no valid index: %v", index, err)
	}
	if len(names) == 0 {
		return
	}
	dir := path.Dir(index)
	var absent []string
	for _, name := range names {
		if file := path.Join(dir, name); c.there[file] {
			c.named[file] = true
		} else {
			absent = append(absent, file)
		}
	}
	switch {
	case len(absent) == 0:
		c.indexed[dir] = true
	case len(absent) == len(names) && slices.Contains(c.leftOut, absent[0]):
	case len(absent) == len(names) && (c.weightsBelow[dir] || c.weightsIn[path.Dir(dir)] || c.weightsIn["."]):
		// Many models have two sets of weights, and the user has left one out. Weights in a sibling
		// folder do not count: they are another component, as in a pipeline of diffusers.
		c.warn("%s names only missing files: exclude it, if the other weights are the right ones", index)
	case len(absent) == len(names) && !slices.ContainsFunc(absent, c.notExcluded):
		// The user has excluded the whole set, for example to get only a tokenizer.
	default:
		for _, file := range absent {
			c.addMissing(file, index)
		}
	}
}

// parseIndex returns the files in the weight_map of an index, as Hugging Face's libraries write it.
func parseIndex(text []byte) ([]string, error) {
	var index struct {
		WeightMap fileSet `json:"weight_map"`
	}
	if err := stream.UnmarshalJSON(text, &index, maxIndexItems); err != nil {
		if _, ok := errors.AsType[*json.SyntaxError](err); ok && endsEarly(text) {
			err = io.ErrUnexpectedEOF
		}
		return nil, err
	}
	return slices.Sorted(maps.Keys(index.WeightMap)), nil
}

// endsEarly reports whether text is only the beginning of a JSON value. The offset of a SyntaxError does not tell: in a
// number or an escape that is cut, it is where that begins.
func endsEarly(text []byte) bool {
	err := json.NewDecoder(bytes.NewReader(text)).Decode(&struct{}{})
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
}

// fileSet has the values of a JSON object. The keys, up to a million tensors, are not kept.
type fileSet map[string]bool

// UnmarshalJSON implements json.Unmarshaler.
func (s *fileSet) UnmarshalJSON(object []byte) error {
	*s = fileSet{}
	d := json.NewDecoder(bytes.NewReader(object))
	if first, _ := d.Token(); first != json.Delim('{') {
		return errors.New("its weight_map is no object")
	}
	for d.More() {
		var file string
		_, err := d.Token()
		if err = cmp.Or(err, d.Decode(&file)); err != nil {
			return err
		}
		if len(file) > choice.MaxName {
			return fmt.Errorf("it has a name of more than %d bytes", choice.MaxName)
		}
		if (*s)[file] = true; len(*s) > maxShards {
			return fmt.Errorf("it names more than %d files", maxShards)
		}
	}
	return nil
}

// shards are the files of a series that exist.
type shards struct {
	series
	example string
	digits  int  // of the shortest number
	named   bool // whether an index names one of them
}

// checkSeries looks for gaps in numbered files, after all calls of checkIndex.
func (c *shardCheck) checkSeries(files []model.File) {
	var all []*shards
	bySeries := map[series]*shards{}
	for _, f := range files {
		key, number, ok := parseShard(f.Path)
		if !ok {
			continue
		}
		s := bySeries[key]
		if s == nil {
			s = &shards{series: key, example: f.Path, digits: len(number)}
			all, bySeries[key] = append(all, s), s
		}
		s.example, s.digits = min(s.example, f.Path), min(s.digits, len(number))
		s.named = s.named || c.named[f.Path]
	}
	for _, s := range all {
		// Loaders open the files that the index names, and never count the numbers (get_checkpoint_shard_files in
		// transformers/utils/hub.py, filter_duplicate_safetensors_files in vLLM's weight_utils.py). MiniMax-M2.7
		// ends with model-00124-of-00130.
		if !s.named {
			c.checkGaps(s)
		}
	}
	for file, by := range c.missing {
		c.refuse("%s is missing: %s belongs to it; add the file, or exclude the whole set", file, by)
	}
}

func (c *shardCheck) checkGaps(s *shards) {
	name := func(i int) string { return fmt.Sprintf("%s%0*d%s", s.prefix, s.digits, i, s.suffix) }
	first := 1
	if c.there[name(0)] { // some series count from 0
		first = 0
	}
	// No index names GGUF files, so an index does not show that they are not needed.
	leftover := c.indexed[path.Dir(s.example)] && !weights.IsGGUF(s.example)
	for i := first; i < first+s.count && len(c.missing) < maxProblems; i++ {
		switch {
		case c.there[name(i)]:
		case leftover:
			c.warn("%s is part of an incomplete set that the complete index does not name: delete or exclude it", s.example)
			return
		default:
			c.addMissing(name(i), s.example)
		}
	}
}
