package packing

import (
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/controller/sources"
	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/text/problem"
)

// TestReportError: an error that a Job reports has the same message and cause in the hub.
func TestReportError(t *testing.T) {
	down := &registry.Error{Registry: "a", Op: "push", Err: errors.New("down")}
	missing := &registries.SecretError{Err: errors.New("no Secret")}
	for name, err := range map[string]error{
		"source":          &sources.Error{Err: fmt.Errorf("bucket: %w", errors.New("no"))},
		"source's secret": &sources.Error{Err: missing},
		"source registry": &sources.Error{Err: down},
		"registry":        fmt.Errorf("layer: %w", down),
		"secret":          missing,
		"wrong file":      &sources.Error{Err: &publish.ChecksumError{Path: "a"}},
		"login":           &sources.Error{Err: &registry.Error{Registry: "a", Status: 401, Err: errors.New("who?")}},
		"other":           errors.New("disk is full"),
		"full":            &registry.Error{Registry: builtin.Host, Status: 507, Err: errors.New("no")},
		"outage":          &sources.Error{Err: &registry.Error{Registry: "a", Status: 503, Err: errors.New("busy")}},
	} {
		raw, jsonErr := json.Marshal(jobReport{Error: reportError(err)})
		if jsonErr != nil {
			t.Fatal(jsonErr)
		}
		report, parseErr := parseReport(string(raw))
		if parseErr != nil {
			t.Fatal(parseErr)
		}
		got := report.Error.err()
		if got.Error() != err.Error() || RegistryAtFault(got) != RegistryAtFault(err) {
			t.Errorf("%s: %v, the registry's %t; want %v, %t", name, got, RegistryAtFault(got), err, RegistryAtFault(err))
		}
		if MayPass(got) != (name == "outage") || IsWrongAtSource(got) != (name == "wrong file") {
			t.Errorf("%s: MayPass is %t, and IsWrongAtSource %t", name, MayPass(got), IsWrongAtSource(got))
		}
		if sources.LoginMayHelp(got) != (name == "login") {
			t.Errorf("%s: LoginMayHelp is %t", name, sources.LoginMayHelp(got))
		}
		if builtin.IsFull(got) != (name == "full") || problem.NeedsOf(got) != problem.NeedsOf(err) {
			t.Errorf("%s: full: %t, needs %q", name, builtin.IsFull(got), problem.NeedsOf(got).Names())
		}
		_, gotSource := errors.AsType[*sources.Error](got)
		_, wantSource := errors.AsType[*sources.Error](err)
		_, gotSecret := errors.AsType[*registries.SecretError](got)
		_, wantSecret := errors.AsType[*registries.SecretError](err)
		if gotSource != wantSource || gotSecret != wantSecret {
			t.Errorf("%s: %#v is another error", name, got)
		}
	}
	// A Pod can report an error of any length.
	if err := (jobReport{Error: reportError(errors.New(strings.Repeat("\xff\u00fc", maxErrorBytes)))}).validate(); err != nil {
		t.Error(err)
	}
}

// FuzzReport: a report that is accepted has valid numbers and digests, and is short enough for an annotation.
func FuzzReport(f *testing.F) {
	f.Add(`{"doneBytes":1,"totalBytes":2}`)
	f.Add(`{"digest":"sha256:` + hexA + `","imageBytes":-1}`)
	f.Add(`{"fault":{"class":"source","message":"no"}}`)
	f.Add(`{"revision":"b968826d9c46dd6066d109eabc6255188de91218"}`)
	f.Fuzz(func(t *testing.T, raw string) {
		r, err := parseReport(raw)
		if err != nil {
			return
		}
		if r.DoneBytes < 0 || r.ImageBytes < 0 || r.Digest != "" && len(r.Digest) < len("sha256:")+64 {
			t.Errorf("%+v", r)
		}
		if r.Error != nil && r.Error.err() == nil {
			t.Error("the report has an error, and err returns nil")
		}
		if again, err := json.Marshal(r); err != nil || len(again) > 128<<10 {
			t.Errorf("%d bytes, %v", len(again), err)
		}
	})
}

// TestLargestReportIsAccepted: the hub accepts the largest report that a Pod can send.
func TestLargestReportIsAccepted(t *testing.T) {
	sent := reportAndState{jobReport: jobReport{Error: &reportedError{Message: strings.Repeat("\x00", maxErrorBytes)}}, State: map[string][]byte{}}
	for i := range 9 {
		sent.State[fmt.Sprintf("pack_%s_%d.hashes", hexA, i)] = make([]byte, maxStateBytes/9)
	}
	raw, err := json.Marshal(sent)
	if err != nil || len(raw) > maxReportBytes || checkState(sent.State) != nil || sent.validate() != nil {
		t.Errorf("%d bytes, %v, %v, %v", len(raw), err, checkState(sent.State), sent.validate())
	}
	var back reportAndState
	if err := json.Unmarshal(raw, &back); err != nil || !reflect.DeepEqual(back, sent) {
		t.Errorf("the hub reads another report, %v", err)
	}
}
