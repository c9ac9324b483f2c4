package packing

import (
	"encoding/json"
	"errors"
	"fmt"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/controller/record"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/traffic/flowmeter"
)

// jobReport is what a packing Job reports to the hub.
type jobReport struct {
	// Revision is the revision of the source, "" until it is known.
	Revision    string         `json:"revision,omitempty"`
	DoneBytes   int64          `json:"doneBytes"`
	ReusedBytes int64          `json:"reusedBytes"`
	TotalBytes  int64          `json:"totalBytes"`
	ReadBytes   int64          `json:"readBytes,omitempty"` // what this Pod has read from the source
	Warnings    string         `json:"warnings,omitempty"`
	Layers      string         `json:"layers,omitempty"` // see Progress
	Table       string         `json:"table,omitempty"`  // the same
	Pause       string         `json:"pause,omitempty"`  // the same
	Flow        flowmeter.Flow `json:"flow,omitzero"`
	// Digest, ImageBytes, Rules, LeftOut and Verified describe the image. They are set when the packing has succeeded.
	Digest     string      `json:"digest,omitempty"`
	ImageBytes int64       `json:"imageBytes,omitempty"`
	Rules      model.Rules `json:"rules,omitempty"`
	LeftOut    string      `json:"leftOut,omitempty"`
	Verified   string      `json:"verified,omitempty"`
	// Error is set when the packing has failed.
	Error *reportedError `json:"fault,omitempty"`
}

// reportAndState is the body of a request to the hub.
type reportAndState struct {
	jobReport
	// State has the files from which the next Pod continues (readState).
	State map[string][]byte `json:"state,omitempty"`
}

// parseReport parses a report. The report for an empty text is the zero value.
func parseReport(raw string) (r jobReport, err error) {
	if raw == "" {
		return jobReport{}, nil
	}
	if err := json.Unmarshal([]byte(raw), &r); err != nil {
		return jobReport{}, fmt.Errorf("parse the report of a packing: %w", err)
	}
	return r, r.validate()
}

// validate returns an error for values that no packing reports. Pods are not trusted: a valid report has a limited length.
func (r jobReport) validate() error {
	if r.DoneBytes < 0 || r.ReusedBytes < 0 || r.TotalBytes < 0 || r.ReadBytes < 0 || r.ImageBytes < 0 {
		return errors.New("the report of the packing has a negative number of bytes")
	}
	if !r.Flow.IsValid() {
		return errors.New("the report of the packing has an unknown step or a negative rate")
	}
	if len(r.Warnings) > maxWarningBytes {
		return fmt.Errorf("the report of the packing has warnings of more than %d bytes", maxWarningBytes)
	}
	if max(len(r.LeftOut), len(r.Verified), len(r.Pause)) > conditions.MaxMessageBytes {
		return fmt.Errorf("the report of the packing describes a pause or the files in more than %d bytes", conditions.MaxMessageBytes)
	}
	if _, err := parseLayers(r.Layers); err != nil {
		return fmt.Errorf("the report of the packing: %w", err)
	}
	if err := r.Rules.Check(); err != nil {
		return err
	}
	digests := []string{r.Digest, r.Table}
	if !record.IsCommit(r.Revision) {
		digests = append(digests, r.Revision)
	}
	for _, d := range digests {
		if d == "" {
			continue
		}
		if err := digest.Digest(d).Validate(); err != nil {
			return fmt.Errorf("the report of the packing has the digest %.100q: %w", d, err)
		}
	}
	if r.Error != nil && len(r.Error.Class)+len(r.Error.Message) > maxErrorBytes+len(classRegistrySecret) {
		return fmt.Errorf("the report of the packing has an error of more than %d bytes", maxErrorBytes)
	}
	return nil
}

func (r jobReport) progress() Progress {
	return Progress{
		Done: r.DoneBytes, Reused: r.ReusedBytes, Total: r.TotalBytes, Revision: r.Revision, Warnings: r.Warnings, Layers: r.Layers,
		Table: digest.Digest(r.Table), Flow: r.Flow, Pause: r.Pause,
	}
}
