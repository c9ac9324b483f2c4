// Command noskip runs go test, and fails if a test skips itself unexpectedly. A test that lacks root,
// a kernel feature or a program would otherwise look like one that has passed.
//
//	noskip TARGET [arguments of go test]
//
// A skip is expected if its message says "run make OTHER", and OTHER is not TARGET. The Makefile calls
// noskip with STRICT=1.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "noskip:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	if len(args) < 2 {
		return errors.New("usage: noskip TARGET [arguments of go test]")
	}
	cmd := exec.CommandContext(context.Background(), "go", append([]string{"test", "-json"}, args[1:]...)...)
	cmd.Stderr = os.Stderr
	events, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	err = report(os.Stdout, events, args[0], slices.Contains(args, "-v"))
	return errors.Join(cmd.Wait(), err)
}

// event is a line of go test -json (go doc cmd/test2json).
type event struct{ Action, Package, Test, Output string }

// report prints what go test prints without -json. The error names the unexpected skips.
func report(w io.Writer, events io.Reader, target string, verbose bool) error {
	var skips []error
	running := map[string]map[string][]string{} // the output of tests, by package and name
	for lines := bufio.NewReader(events); ; {
		line, err := lines.ReadBytes('\n')
		if err != nil { // the end; the exit code of go test says whether it came early
			return errors.Join(skips...)
		}
		var e event
		if json.Unmarshal(line, &e) != nil {
			e = event{Action: "build-output", Output: string(line)}
		}
		if running[e.Package] == nil {
			running[e.Package] = map[string][]string{}
		}
		tests := running[e.Package]
		switch output := tests[e.Test]; {
		case e.Action == "build-output":
			fmt.Fprint(w, e.Output)
		case e.Action == "output" && !strings.HasPrefix(e.Output, "=== "):
			tests[e.Test] = append(output, e.Output)
		case e.Action != "pass" && e.Action != "fail" && e.Action != "skip":
		case e.Test == "":
			printPackage(w, tests, e.Action == "fail")
			delete(running, e.Package)
		default:
			text := strings.Join(output, "")
			if e.Action == "fail" {
				text = strings.Join(withMessagesLast(output), "")
			}
			if e.Action == "fail" || verbose {
				fmt.Fprint(w, text)
			}
			if e.Action == "skip" && !isExpected(text, target) {
				skips = append(skips, fmt.Errorf("unexpected skip in %s:\n%s", e.Package, text))
			}
			delete(tests, e.Test)
		}
	}
}

// withMessagesLast repeats the first line of a test's last messages before its result, if its output
// is long. The logs of its programs follow the reason of a failure, and would hide it.
func withMessagesLast(output []string) []string {
	const screen, repeated = 20, 8
	if len(output) <= screen {
		return output
	}
	again := slices.DeleteFunc(slices.Clone(output), func(line string) bool {
		return !message.MatchString(line)
	})
	again = again[max(0, len(again)-repeated):]
	for i, line := range again {
		again[i] = fmt.Sprintf("    again: %.500s\n", strings.TrimSpace(line))
	}
	return slices.Insert(output, len(output)-1, again...)
}

var message = regexp.MustCompile(`^    \w+\.go:\d+: `)

// printPackage prints the result of a package. After a timeout or a crash, tests are still running.
func printPackage(w io.Writer, tests map[string][]string, failed bool) {
	own := tests[""]
	if !failed {
		fmt.Fprint(w, strings.Join(own[max(0, len(own)-1):], ""))
		return
	}
	for name, output := range tests {
		if name != "" {
			fmt.Fprintf(w, "--- UNFINISHED: %s\n%s", name, strings.Join(output, ""))
		}
	}
	fmt.Fprint(w, strings.Join(own, ""))
}

var otherTarget = regexp.MustCompile(`run make ([a-z0-9-]+)`)

func isExpected(message, target string) bool {
	named := otherTarget.FindStringSubmatch(message)
	return named != nil && named[1] != target
}
