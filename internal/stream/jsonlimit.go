package stream

import (
	"encoding/json"
	"errors"
	"fmt"
)

// This file decodes JSON that strangers have written: manifests, listings and the files of models.
// A limit on bytes is not enough for them, because the two bytes "0," in a list become a whole
// struct in memory.

// MaxJSONDepth is the deepest nesting of lists and objects.
const MaxJSONDepth = 100

// ValuesInManifest is the most items for a manifest, an index or a config of an image. 4 MiB have room for
// 30,000 descriptors.
const ValuesInManifest = 100_000

// ErrJSONLimit means that a text is nested too deeply or has too many items.
var ErrJSONLimit = errors.New("the JSON is too large")

// UnmarshalJSON is json.Unmarshal for a text whose lists have at most maxItems items together.
func UnmarshalJSON(text []byte, into any, maxItems int) error {
	if err := check(text, maxItems); err != nil {
		return err
	}
	return json.Unmarshal(text, into)
}

// check leaves errors of syntax to the decoder. An empty list counts as one item.
func check(text []byte, maxItems int) error {
	var open []byte // the brackets and braces around the position
	items, inString := 0, false
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '"':
			inString = !inString
		case inString && c == '\\':
			i++
		case inString:
		case c == '[' || c == '{':
			if open = append(open, c); len(open) > MaxJSONDepth {
				return fmt.Errorf("%w: it is nested more than %d levels deep", ErrJSONLimit, MaxJSONDepth)
			}
			fallthrough
		case c == ',' && len(open) > 0:
			if open[len(open)-1] == '[' {
				items++
			}
			if items > maxItems {
				return fmt.Errorf("%w: its lists have more than %d items", ErrJSONLimit, maxItems)
			}
		case (c == ']' || c == '}') && len(open) > 0:
			open = open[:len(open)-1]
		}
	}
	return nil
}
