package choice

import (
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"
)

// This file decides whether two GGUF files are the same model in different quantizations.

const (
	// bitsFactor is the most by which the sizes of two quantizations differ: 32 bits against 1.
	bitsFactor = 32
	// knownQuantization is narrower than quantization, so that a_q8_0_vision keeps its last word.
	knownQuantization = `[IT]?Q\d(_?(\d|K[SLT]?S?|X*[SML]|NL|BN|R\d|P))*|BF16|FP?(8|16|32)|(MX|NV)FP4(_MOE)?`
)

var (
	// storageWord matches a word that says how a model is stored, and not which model it is.
	storageWord = regexp.MustCompile(`^(` + knownQuantization + `|UD|I1|IMAT|IMATRIX|SPLIT|GGUF)(_|$)`)
	longWord    = regexp.MustCompile(`[\pL\pN_]+`)
	firstNumber = regexp.MustCompile(`\d+`)
)

// nameWords returns the words of a name in upper case, without those of its quantization.
func nameWords(name string) (words []string) {
	for _, rest := range longWord.FindAllString(strings.ToUpper(name), -1) {
		for rest != "" {
			if storage := storageWord.FindString(rest); storage != "" {
				rest = rest[len(storage):]
				continue
			}
			var word string
			if word, rest, _ = strings.Cut(rest, "_"); word != "" {
				words = append(words, word)
			}
		}
	}
	return words
}

// joinWords drops all punctuation, except between digits: 1.5B is not 15B.
func joinWords(words []string) string {
	var text strings.Builder
	endsWithDigit := false
	for _, word := range words {
		if endsWithDigit && unicode.IsDigit(rune(word[0])) {
			text.WriteByte('.')
		}
		text.WriteString(word)
		endsWithDigit = unicode.IsDigit(rune(word[len(word)-1]))
	}
	return text.String()
}

// modelWords returns the words that say which model a file is. A folder counts unless it only has
// the quantization, or repeats the beginning of the file's name.
func modelWords(file string) (words []string) {
	dir, name := path.Split(file)
	own := nameWords(shardPart.ReplaceAllString(cutPart.ReplaceAllString(name, "$1"), ""))
	for folder := range strings.SplitSeq(dir, "/") {
		if more := nameWords(folder); !strings.HasPrefix(joinWords(own), joinWords(more)) {
			words = append(words, more...)
		}
	}
	return append(words, own...)
}

// modelName is the same for all quantizations of a model.
func modelName(file string) string { return joinWords(modelWords(file)) }

// anyWord stands for a word of a publisher's own in place of a quantization, as in a-Balanced.gguf.
const anyWord = "*"

// bitsOf returns about how many bits a weight has in a quantization, or 0 if that is not known.
func bitsOf(quantization string) int {
	bits, _ := strconv.Atoi(firstNumber.FindString(quantization))
	return bits
}

// wantedModel describes the files of one model that have the wanted quantization.
type wantedModel struct {
	smallest, largest int64
	bits              int
}

// isCopy reports whether a file with the model's name has a size that fits its bits. Most of a model
// may stay as it is, as in gpt-oss. But with more bits, it never gets much smaller.
func (m wantedModel) isCopy(size int64, bits int) bool {
	smallerBy, largerBy := precisionFactor, float64(bitsFactor)
	if bits > 0 && bits < m.bits {
		smallerBy, largerBy = largerBy, smallerBy
	}
	return float64(size)*smallerBy >= float64(m.smallest) && float64(size) <= float64(m.largest)*largerBy
}

// wantedModels has them by modelName.
type wantedModels map[string]wantedModel

// add adds a wanted file, whose series has this size.
func (w wantedModels) add(file, want string, size int64) {
	want = strings.ToUpper(want)
	own, words := quantizationOf(file), modelWords(file)
	names := []string{joinWords(words)}
	switch at := slices.Index(words, want); {
	case own == want: // it may have an ending that knownQuantization lacks
		whole := strings.ToUpper(shardPart.ReplaceAllString(file, ""))
		names = append(names, modelName(strings.ReplaceAll(whole, want, "")))
	case own == "" && at >= 0:
		names = append(names, joinWords(slices.Replace(words, at, at+1, anyWord)))
	}
	for _, name := range names {
		m, known := w[name]
		if !known {
			m = wantedModel{size, size, bitsOf(own)}
		}
		w[name] = wantedModel{min(m.smallest, size), max(m.largest, size), min(m.bits, bitsOf(own))}
	}
}

// hasCopy reports whether a file, whose series has this size, is a wanted model in another quantization.
func (w wantedModels) hasCopy(file string, size int64) bool {
	own, words := quantizationOf(file), modelWords(file)
	names := []string{joinWords(words)}
	const maxWords = 32 // bounds the work for one name
	if own == "" && len(words) <= maxWords {
		for i := range words {
			names = append(names, joinWords(slices.Replace(slices.Clone(words), i, i+1, anyWord)))
		}
	}
	return slices.ContainsFunc(names, func(name string) bool {
		m, isWanted := w[name]
		return isWanted && m.isCopy(size, bitsOf(own))
	})
}
