// Package remedy lets a test follow the advice of shoal doctor, word for word as the program prints it.
//
// A test chooses a remedy by some of its words. TestRemediesAreTested in package doctor looks for these words in the
// calls of Follow, Run and Flags, so give them as one string literal.
package remedy

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// Finding is a line of shoal doctor.
type Finding struct{ Check, Level, Says, Do string }

// User has a cluster, and does what the doctor says.
type User struct {
	T testing.TB
	// Doctor returns the output of shoal doctor --json with further arguments.
	Doctor func(args ...string) []byte
	// Args are these arguments.
	Args []string
	// Shell runs a line that has to succeed, and returns its output.
	Shell func(line string) string
	// Upgrade runs helm upgrade --reset-then-reuse-values with further flags. Before the installation, it is nil, and values go
	// into files for Args.
	Upgrade func(flags ...string)
}

var (
	separator = regexp.MustCompile(`, or |, unless |; `)
	command   = regexp.MustCompile(`\brun ((?:kubectl|shoal) .*?)(?:, which .*)?$`)
	value     = regexp.MustCompile(`\b([a-zA-Z]+(?:\.[a-zA-Z]+)+=\S+)( \(with --set-json\))?`)
	helmFlag  = regexp.MustCompile(`helm upgrade with (--[a-z-]+)`)
	ownFlags  = regexp.MustCompile(`(?:add|give) (--[a-z-]+(?: [a-z0-9-]+)?)`)

	commandEnd = regexp.MustCompile("[`)]| \\(|, | in the ")
)

// Alternatives splits advice into the parts that a user may follow alone. The steps of one are separated by ", then ".
func Alternatives(advice string) []string { return separator.Split(advice, -1) }

// Findings runs the doctor once.
func (u *User) Findings() []Finding {
	u.T.Helper()
	var report struct{ Findings []Finding }
	out := u.Doctor(u.Args...)
	if err := json.Unmarshal(out, &report); err != nil {
		u.T.Fatalf("shoal doctor: %v: %s", err, out)
	}
	return report.Findings
}

// alternative returns the part of the advice that has these words, or "".
func (f Finding) alternative(words string) string {
	parts := Alternatives(f.Do)
	// What other components report has its remedies among several sentences.
	for sentence := range strings.SplitSeq(strings.TrimSuffix(f.Says, "."), ". ") {
		parts = append(parts, Alternatives(sentence)...)
	}
	for _, part := range parts {
		if strings.Contains(part, words) {
			return part
		}
	}
	return ""
}

// Await waits until there is a finding with each of these words, and returns that of the last ones.
func (u *User) Await(words ...string) (found Finding) {
	u.T.Helper()
	u.until(func(all []Finding) error {
		for _, w := range words {
			at := slices.IndexFunc(all, func(f Finding) bool { return f.alternative(w) != "" })
			if at < 0 {
				return fmt.Errorf("the doctor does not say %q: %+v", w, all)
			}
			found = all[at]
		}
		return nil
	})
	return found
}

// AwaitNo waits until no finding has one of these words.
func (u *User) AwaitNo(words ...string) {
	u.T.Helper()
	u.until(func(all []Finding) error {
		for _, f := range all {
			if slices.ContainsFunc(words, func(w string) bool { return f.alternative(w) != "" }) {
				return fmt.Errorf("the doctor still says %+v", f)
			}
		}
		return nil
	})
}

func (u *User) until(check func([]Finding) error) {
	u.T.Helper()
	err := wait.PollEvery(wait.Within(u.T, 2*wait.Patience), time.Second, func(context.Context) error {
		return check(u.Findings())
	})
	if err != nil {
		u.T.Fatal(err)
	}
}

// Follow does what the remedy with these words says, and waits until the doctor stops giving it. If the remedy only
// names values of the chart, the test chooses them as NAME=VALUE.
func (u *User) Follow(words string, chosen ...string) {
	u.T.Helper()
	u.Run(words, chosen...)
	u.AwaitNo(words)
}

// Run is Follow without the wait, for a command that only shows the cause. It returns the output of the commands.
func (u *User) Run(words string, chosen ...string) string {
	u.T.Helper()
	return u.Apply(u.Await(words), words, chosen...)
}

// Apply does what the alternative with these words says, and returns the output of its commands.
func (u *User) Apply(found Finding, words string, chosen ...string) (output string) {
	u.T.Helper()
	advice := found.alternative(words)
	u.T.Logf("%s %s: %s. Following: %s", found.Level, found.Check, found.Says, advice)
	for step := range strings.SplitSeq(advice, ", then ") {
		if m := command.FindStringSubmatch(step); m != nil {
			output += u.Shell(m[1])
			continue
		}
		flags := u.helmFlags(step, chosen)
		switch {
		case len(flags) == 0 && !strings.Contains(step, "helm upgrade"):
			u.T.Fatalf("%q is neither a command nor a value", step)
		case u.Upgrade != nil:
			u.Upgrade(flags...)
		default:
			u.plan(flags)
		}
	}
	return output
}

// Command returns the command that begins with these words, for a test that has to complete it as a user would.
func (u *User) Command(words string) string {
	u.T.Helper()
	found := u.Await(words)
	advice := found.alternative(words)
	u.T.Logf("%s %s: %s", found.Level, found.Check, found.Says)
	return commandEnd.Split(advice[strings.Index(advice, words):], 2)[0]
}

// helmFlags returns the flags of helm upgrade for one step.
func (u *User) helmFlags(step string, chosen []string) (flags []string) {
	u.T.Helper()
	for _, m := range value.FindAllStringSubmatch(step, -1) {
		if m[2] != "" {
			flags = append(flags, "--set-json="+m[1])
		} else {
			flags = append(flags, "--set="+m[1])
		}
	}
	if m := helmFlag.FindStringSubmatch(step); m != nil {
		flags = append(flags, m[1])
	}
	for _, c := range chosen {
		name, content, _ := strings.Cut(c, "=")
		group := name[:strings.LastIndex(name, ".")]
		if !strings.Contains(step, name) && !strings.Contains(step, "under "+group) {
			u.T.Fatalf("%q does not name %s", step, name)
		}
		if json.Valid([]byte(content)) {
			flags = append(flags, "--set-json="+c)
		} else {
			flags = append(flags, "--set="+c)
		}
	}
	return flags
}

// plan adds a file to Args for each flag that sets a value.
func (u *User) plan(flags []string) {
	u.T.Helper()
	for _, flag := range flags {
		_, setting, _ := strings.Cut(flag, "=")
		name, text, _ := strings.Cut(setting, "=")
		for _, key := range slices.Backward(strings.Split(name, ".")) {
			text = fmt.Sprintf("{%s: %s}", key, text)
		}
		file := filepath.Join(u.T.TempDir(), "values.yaml")
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			u.T.Fatal(err)
		}
		u.Args = append(u.Args, "--values="+file)
	}
}

// Flags adds the flags to Args that the doctor's text advises with these words.
func (u *User) Flags(words, text string) {
	u.T.Helper()
	m := ownFlags.FindStringSubmatch(Finding{Says: text}.alternative(words))
	if m == nil {
		u.T.Fatalf("want %q in: %s", words, text)
	}
	u.Args = append(u.Args, strings.Fields(m[1])...)
}

// ReadmeInstallation returns the command with which the README installs Shoal, with another chart than the published one.
func ReadmeInstallation(t testing.TB, repository, chart string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(repository, "README.md"))
	if err != nil {
		t.Fatal(err)
	}
	line := regexp.MustCompile(`(?m)^helm install shoal .*`).FindString(strings.ReplaceAll(string(text), "\\\n", ""))
	if strings.Contains(line, "--set") || strings.Contains(line, "--values") {
		t.Fatalf("the README's first installation needs values: %q", line)
	}
	before, after, found := strings.Cut(line, " oci://ghcr.io/shoal-project/charts/shoal ")
	if !found {
		t.Fatalf("the README's first installation does not name the published chart: %q", line)
	}
	return before + " " + chart + " " + after
}

// FollowOptional follows all optional advice about rights, whatever it is. It returns how much there was.
func (u *User) FollowOptional() (count int) {
	u.T.Helper()
	for _, f := range u.Findings() {
		if f.Check == "rights" && f.Do != "" {
			u.Apply(f, Alternatives(f.Do)[0])
			count++
		}
	}
	u.Await("no wide right was found")
	return count
}
