package weights

import (
	"bytes"
	"path"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/shoal-project/shoal/internal/text/userinput"
)

const (
	// textBytes is how much of a file has to be text.
	textBytes = 1024
	// minText is the least that proves text. Fewer random bytes often are printable.
	minText = 4
	// maxPage is the size of the largest file without a known header that is looked at, in bytes.
	// Pages of model hubs have below 1 MB.
	maxPage = 8 << 20
)

var (
	// binaryFormats are the extensions that only binary files have.
	binaryFormats = strings.Fields(`.safetensors .gguf .ggml .onnx .onnx_data .ort .h5 .hdf5 .keras .ckpt
		.msgpack .npy .npz .tflite .nemo .pdparams .pdiparams .mlmodel .pte .dduf .mmproj`)
	// sharedFormats are those that text has too: train.pt is Portuguese, and Python lists folders in
	// easy-install.pth.
	sharedFormats = strings.Fields(`.bin .pt .pth .pb .pkl .engine .plan .llamafile`)

	weightsName = regexp.MustCompile(`(^|[-_.])(model|weights?|consolidated|adapter|checkpoint|ggml|lora)([-_.\d]|$)`)
	wordList    = regexp.MustCompile(`vocab|token|label|merges`)
	// document matches the beginning of HTML, of XML with an error, and of JSON with an error.
	document = regexp.MustCompile(`(?is)\A(<!--.*?-->\s*|<\?xml[^>]*>\s*)*<(!doctype html|html|head|body|script|meta|error)\b` +
		`|\A\{.{0,200}"(errors?|message|detail|code)"\s*:`)
	// refusal matches the words with which servers refuse a download.
	refusal = regexp.MustCompile(`(?i)\b([45]\d\d|not ?found|denied|forbidden|unauthori[sz]ed|restricted|gated|error|invalid|` +
		`expired|log ?in|sign ?in|too many|rate limit|gateway|unavailable|redirecting|moved)\b`)
	plainWords = regexp.MustCompile(`\A([\w\s.-]+|\{\})\z`)
)

// HasSigns reports whether ReadHeader can find something wrong with a file of this name and size.
func HasSigns(name string, size int64) bool {
	kind := extension(name)
	isBinary := slices.Contains(binaryFormats, kind) || slices.Contains(sharedFormats, kind)
	return HasHeader(name) || isBinary && size > 0 && size <= maxPage
}

// asText returns the beginning of a file in UTF-8 and without outer space. ok is false if it is not text.
func asText(head []byte) (text []byte, ok bool) {
	text = bytes.TrimSpace(userinput.Text(head))
	isControl := func(r rune) bool { return r < ' ' && r != '\t' && r != '\n' && r != '\r' }
	if bytes.ContainsFunc(text, isControl) {
		return nil, false
	}
	if document.Match(text) { // in any encoding, such as GBK
		return text, true
	}
	for cut := range min(utf8.UTFMax, len(text)+1) { // head can end within a character
		if utf8.Valid(text[:len(text)-cut]) && !utf8.FullRune(text[len(text)-cut:]) {
			return text, true
		}
	}
	return nil, false
}

// isFiller reports whether text consists of one or two words, perhaps repeated. People put that in place
// of weights to try a tool.
func isFiller(text []byte) bool {
	words := slices.Compact(slices.Sorted(strings.FieldsSeq(string(text))))
	return len(words) <= 2 && plainWords.Match(text)
}

// replacesWeights reports whether a file that begins with text should have been binary.
func replacesWeights(name string, text []byte) bool {
	kind := extension(name)
	isMessage := len(text) < textBytes/2 && bytes.Count(text, []byte("\n")) < 3 && refusal.Match(text)
	switch {
	case kind == ".pth" && strings.HasSuffix(path.Dir(name), "-packages"):
		return false
	case isMessage || document.Match(text):
		return true
	case isFiller(text), len(text) > 0 && len(text) < minText:
		return false
	case slices.Contains(binaryFormats, kind):
		return true
	case kind == ".pb", bytes.HasPrefix(text, []byte("#!")):
		return false // protobuf has a text format, and a llamafile can be a script that starts another
	}
	return hasStemOfWeights(name)
}

func hasStemOfWeights(name string) bool {
	stem := strings.ToLower(strings.TrimSuffix(path.Base(name), path.Ext(name)))
	return weightsName.MatchString(stem) && !wordList.MatchString(stem)
}

// NeverEmpty reports whether an empty file of this name can only be missing weights.
func NeverEmpty(name string) bool {
	switch kind := extension(name); {
	case strings.Contains("/"+name, "/.no_exist/"): // Hugging Face's cache notes absent files so
		return false
	case kind == ".pth" && strings.HasSuffix(path.Dir(name), "-packages"):
		return false
	case kind == ".bin", kind == ".pb", kind == ".pkl":
		return hasStemOfWeights(name)
	default:
		return Named(name) || slices.Contains(binaryFormats, kind)
	}
}
