// Command runall runs a command once for each target, also after a failure, and ends with a table of
// the results. It fails if any target has failed.
//
//	runall COMMAND... -- TARGET...
//
// The Makefile calls it with make as the command, wherever one target consists of several checks. A
// loop that stops at its first failure would hide the other checks.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"text/tabwriter"
	"time"
)

func main() {
	if err := run(context.Background(), os.Args[1:], os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "runall:", err)
		os.Exit(1)
	}
}

// The results in the table.
const (
	passed      = "ok"
	failed      = "FAIL"
	interrupted = "interrupted"
	notRun      = "not run"
)

func run(ctx context.Context, args []string, out io.Writer) error {
	split := slices.Index(args, "--")
	if split < 1 || split == len(args)-1 { // an empty list must not look like a success
		return errors.New("usage: runall COMMAND... -- TARGET...; give at least one target")
	}
	command, targets := args[:split], args[split+1:]
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	defer stop()

	var table strings.Builder
	var notPassed []string
	for _, target := range targets {
		began := time.Now()
		result := runTarget(ctx, command, target, out)
		fmt.Fprintf(&table, "%s\t%s\t%s\n", target, result, time.Since(began).Round(time.Second))
		if result != passed {
			notPassed = append(notPassed, target)
		}
	}

	columns := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprint(columns, "\ntarget\tresult\ttime\n", table.String())
	if err := columns.Flush(); err != nil {
		return err
	}
	if len(notPassed) > 0 {
		return fmt.Errorf("not passed: %s", strings.Join(notPassed, ", "))
	}
	return nil
}

// runTarget runs the command with the target as its last argument, and returns the result.
func runTarget(ctx context.Context, command []string, target string, out io.Writer) string {
	if ctx.Err() != nil {
		return notRun
	}
	fmt.Fprintln(out, "==", target)
	cmd := exec.CommandContext(ctx, command[0], slices.Concat(command[1:], []string{target})...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, out, os.Stderr
	// After SIGKILL, make would leave its children running.
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	err := cmd.Run()
	switch {
	case err == nil:
		return passed
	case ctx.Err() != nil:
		return interrupted
	}
	fmt.Fprintf(out, "== %s: %v\n", target, err)
	return failed
}
