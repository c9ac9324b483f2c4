package daemon

import (
	"context"
	"errors"
	"net/url"
	"strings"
	"testing"

	"github.com/go-logr/logr"
	"github.com/spf13/cobra"
)

// TestStopIsNoError: a call that the stop has cancelled is logged as information. Other failures keep their level.
func TestStopIsNoError(t *testing.T) {
	var out strings.Builder
	running, stop := context.WithCancelCause(t.Context())
	d, cmd := Daemon{Name: "controller"}, &cobra.Command{}
	d.RegisterBasics(cmd)
	cmd.SetErr(&out)
	cmd.SetContext(running)
	if err := d.Prepare(cmd); err != nil {
		t.Fatal(err)
	}
	library := logr.FromSlogHandler(d.Log.Handler()).WithName("manager").WithValues("controller", "modeldistribution")
	logs := func(cause error, level string) {
		t.Helper()
		out.Reset()
		library.Error(&url.Error{Op: "Put", URL: "https://api.example.com", Err: cause}, "Reconciler error")
		if line := out.String(); !strings.Contains(line, `"level":"`+level+`"`) || !strings.Contains(line, cause.Error()) {
			t.Errorf("want %q at the level %s, got %s", cause, level, line)
		}
	}
	logs(context.Canceled, "ERROR")
	signal := errors.New("terminated signal received")
	stop(signal)
	logs(context.Canceled, "INFO")
	logs(signal, "INFO")
	logs(errors.New("connection refused"), "ERROR")
}
