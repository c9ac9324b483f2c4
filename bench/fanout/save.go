package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"slices"

	"github.com/shoal-project/shoal/bench/internal/results"
)

// measuredCase has the fields of a result or a baseline that say what was measured.
type measuredCase struct {
	Name, Scenario, Transport, Rate string
	Nodes                           int
	Size                            int64
}

// saveResults writes a line of JSON for each result and baseline to a file, unless its name is "". A line takes the place
// of an earlier one of the same case.
func saveResults(file string, all []result, baselines []baseline) error {
	if file == "" {
		return nil
	}
	lines, err := results.Read[json.RawMessage](file)
	if err != nil {
		return err
	}
	if lines, err = appendLines(lines, all); err != nil {
		return err
	}
	if lines, err = appendLines(lines, baselines); err != nil {
		return err
	}
	var cases []measuredCase
	var kept [][]byte
	for _, line := range lines {
		var c measuredCase
		if err := json.Unmarshal(line, &c); err != nil {
			return fmt.Errorf("%s: %w", file, err)
		}
		if i := slices.Index(cases, c); i >= 0 {
			kept[i] = line
		} else {
			cases, kept = append(cases, c), append(kept, line)
		}
	}
	return os.WriteFile(file, append(bytes.Join(kept, []byte("\n")), '\n'), 0o644)
}

func appendLines[T result | baseline](lines []json.RawMessage, values []T) ([]json.RawMessage, error) {
	for _, v := range values {
		line, err := json.Marshal(v)
		if err != nil {
			return nil, err
		}
		lines = append(lines, line)
	}
	return lines, nil
}
