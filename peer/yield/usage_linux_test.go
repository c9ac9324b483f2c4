package yield

import (
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/wait"
)

func TestParseIdleTime(t *testing.T) {
	const stat = "cpu  9 9 9 900 90 9 9\ncpu0 1 2 3 100 20 6\ncpu1 1 2 3 400 0 6\ncpu12 1 2 3 50 5 6\nintr 5 5 5 5 5 5 5\n"
	if got := parseIdleTime([]byte(stat), func(cpu int) bool { return cpu != 1 }); got != 1750*time.Millisecond {
		t.Errorf("idle for %v", got)
	}
}

func TestUsageMeter(t *testing.T) {
	m := newUsageMeter()
	wait.For(t, "reading has used the CPU", func() bool { return m.read().own != 0 })
	if u := m.read(); u.cpus < 1 || u.elapsed <= 0 || u.idle < 0 {
		t.Errorf("%+v", u)
	}
}
