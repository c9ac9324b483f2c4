// Package kernel runs the tests that depend on the kernel in a virtual machine: Debian's Linux with only cgroup v2, with
// and without multi-generation LRU, and with SELinux. qemu emulates the CPU, so the test needs neither root nor KVM.
package kernel

import (
	"bytes"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// steps are the steps of testdata/init, each with a test that has to pass in it and may not be skipped.
var steps = []struct{ name, needed string }{
	{"setup", ""},
	{"yield", "TestOwnCgroupInKernel"},
	{"memory", "TestRelievePressure"},
	{"memory-with-generations", "TestRelievePressure"},
	{"other-selinux-policy", "TestLabelsWithOtherPolicy"},
	{"selinux", "TestLabels"},
	{"selinux-remedy", "TestRemedyForLabels"},
}

var testResult = regexp.MustCompile(`(?m)^\s*--- (PASS|SKIP): (\S+)`)

func TestKernel(t *testing.T) {
	from := os.Getenv("SHOAL_KERNEL")
	if from == "" {
		t.Skip("SHOAL_KERNEL names no folder with vmlinuz, overlay.ko and busybox: run make e2e-platforms")
	}
	console := boot(t, from)
	for _, step := range steps {
		t.Run(step.name, func(t *testing.T) {
			_, rest, _ := strings.Cut(console, "shoal begin "+step.name+"\n")
			out, rest, ended := strings.Cut(rest, "shoal end "+step.name+" ")
			if !ended {
				t.Fatalf("the step has not ended:\n%s", console)
			}
			if !strings.HasPrefix(rest, "0\n") {
				t.Fatalf("the step has failed:\n%s", out)
			}
			if step.needed == "" {
				t.Log(strings.TrimSpace(out))
				return
			}
			results := map[string][]string{}
			for _, found := range testResult.FindAllStringSubmatch(out, -1) {
				results[found[1]] = append(results[found[1]], found[2])
			}
			t.Logf("passed: %d, skipped: %q", len(results["PASS"]), results["SKIP"])
			if !slices.Contains(results["PASS"], step.needed) {
				t.Errorf("%s has not passed:\n%s", step.needed, out)
			}
		})
	}
}

// boot runs the virtual machine until it powers off, and returns what it has printed.
func boot(t *testing.T, from string) string {
	t.Helper()
	dir := t.TempDir()
	at := func(name string) string { return filepath.Join(dir, name) }
	files := map[string]string{
		"init": "testdata/init", "bin/busybox": filepath.Join(from, "busybox"), "overlay.ko": filepath.Join(from, "overlay.ko"),
	}
	for _, name := range []string{"yield", "memory", "csi"} {
		files[name+".test"] = at(name)
		run(t, "env", "CGO_ENABLED=0", "GOOS=linux", "GOARCH=amd64", "go", "test", "-c", "-o", at(name), "../../peer/"+name)
	}
	for name, sources := range map[string][]string{
		"base": {"testdata/base.cil"}, "containers": {"testdata/base.cil", "testdata/containers.cil"},
	} {
		files[name+".policy"] = at(name)
		run(t, "secilc", append([]string{"--output", at(name), "--filecontext", at("contexts")}, sources...)...)
	}
	if err := os.WriteFile(at("initrd"), initrd(t, files), 0o600); err != nil {
		t.Fatal(err)
	}
	run(t, "mkfs.ext4", "-q", at("disk"), "4G")
	console := run(t, "qemu-system-x86_64", "-accel", "tcg", "-cpu", "max", "-smp", "2", "-m", "3G",
		"-nic", "none", "-display", "none", "-serial", "stdio", "-no-reboot",
		"-kernel", filepath.Join(from, "vmlinuz"), "-initrd", at("initrd"),
		"-drive", "file="+at("disk")+",if=none,id=d,format=raw,cache=unsafe", "-device", "nvme,drive=d,serial=1",
		"-append", "console=ttyS0 loglevel=1 panic=-1 cgroup_no_v1=all security=selinux mitigations=off")
	return strings.ReplaceAll(console, "\r", "")
}

func run(t *testing.T, program string, args ...string) string {
	t.Helper()
	out, err := exec.CommandContext(wait.Within(t, 25*time.Minute), program, args...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s %q: %v\n%s", program, args, err, out)
	}
	return string(out)
}

// initrd returns an archive with executable files. `files` has their sources by their names. The format is "newc" (Linux,
// Documentation/driver-api/early-userspace/buffer-format.rst).
func initrd(t *testing.T, files map[string]string) []byte {
	t.Helper()
	var archive bytes.Buffer
	add := func(name string, mode int, content []byte) {
		archive.WriteString("070701")
		for _, field := range []int{0, mode, 0, 0, 1, 0, len(content), 0, 0, 0, 0, len(name) + 1, 0} {
			fmt.Fprintf(&archive, "%08x", field)
		}
		for _, part := range [][]byte{[]byte(name + "\x00"), content} {
			archive.Write(part)
			archive.Write(make([]byte, -archive.Len()&3))
		}
	}
	add("bin", 0o040755, nil)
	for _, name := range slices.Sorted(maps.Keys(files)) {
		content, err := os.ReadFile(files[name])
		if err != nil {
			t.Fatal(err)
		}
		add(name, 0o100755, content)
	}
	add("TRAILER!!!", 0, nil)
	return archive.Bytes()
}
