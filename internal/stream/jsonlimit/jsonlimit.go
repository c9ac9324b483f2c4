// Package jsonlimit decodes JSON that strangers have written: manifests, listings and the files of
// models. A limit on bytes is not enough for them, because the two bytes "0," in a list become a whole
// struct in memory.
package jsonlimit

import (
	"encoding/json"
	"errors"
	"fmt"
)

// MaxDepth is the deepest nesting of lists and objects.
const MaxDepth = 100

// InManifest is the most items for a manifest, an index or a config of an image. 4 MiB have room for
// 30,000 descriptors.
const InManifest = 100_000

// ErrLimit means that a text is nested too deeply or has too many items.
var ErrLimit = errors.New("the JSON is too large")

// Unmarshal is json.Unmarshal for a text whose lists have at most maxItems items together.
func Unmarshal(text []byte, into any, maxItems int) error {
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
			if open = append(open, c); len(open) > MaxDepth {
				return fmt.Errorf("%w: it is nested more than %d levels deep", ErrLimit, MaxDepth)
			}
			fallthrough
		case c == ',' && len(open) > 0:
			if open[len(open)-1] == '[' {
				items++
			}
			if items > maxItems {
				return fmt.Errorf("%w: its lists have more than %d items", ErrLimit, maxItems)
			}
		case (c == ']' || c == '}') && len(open) > 0:
			open = open[:len(open)-1]
		}
	}
	return nil
}
