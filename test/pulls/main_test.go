package pulls

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"syscall"
	"testing"
)

// The addresses of the tests' own network namespace, in three ranges of containerd's destination policy.
const privateIP, sharedIP, testingIP = "10.9.0.1", "100.64.9.1", "198.18.9.1"

// TestMain runs the tests again in a network namespace, so that the machine gets no addresses.
func TestMain(m *testing.M) {
	const inside = "SHOAL_PULLS_NAMESPACE"
	if os.Getenv(inside) != "" || os.Getenv("SHOAL_TOOLS") == "" || os.Geteuid() != 0 {
		os.Exit(m.Run())
	}
	const script = `set -e; ip link set lo up; for ip in ` + privateIP + " " + sharedIP + " " + testingIP +
		`; do ip address add $ip/32 dev lo; done; exec "$@"`
	cmd := exec.CommandContext(context.Background(), "sh", append([]string{"-c", script, "sh"}, os.Args...)...)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), inside+"=1"), os.Stdout, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET, Pdeathsig: syscall.SIGKILL}
	runtime.LockOSThread() // Pdeathsig follows the thread
	if err := cmd.Run(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}
