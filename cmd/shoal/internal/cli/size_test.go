//go:build linux

package cli

import (
	"path/filepath"
	"testing"
)

func TestKeepFree(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "not", "there", "yet")
	parse := func(text string) int64 {
		t.Helper()
		k := KeepFree{Bytes: GiB}
		if err := k.Set(text); err != nil {
			t.Fatalf("%s: %v", text, err)
		}
		if got := k.String(); got != text {
			t.Errorf("%s is printed as %s", text, got)
		}
		n, err := k.BytesIn(dir)
		if err != nil {
			t.Fatalf("%s: %v", text, err)
		}
		return n
	}
	if n := parse("3GiB"); n != 3*GiB {
		t.Errorf("3GiB is %d bytes", n)
	}
	if ten, twenty := parse("10%"), parse("20%"); ten <= 0 || twenty != 2*ten {
		t.Errorf("10%% is %d bytes, 20%% is %d", ten, twenty)
	}
	for _, wrong := range []string{"100%", "-1%", "%", "x"} {
		if err := new(KeepFree).Set(wrong); err == nil {
			t.Errorf("%s is accepted", wrong)
		}
	}
}

func TestSizeOfKubernetes(t *testing.T) {
	var s Size
	if err := s.Set("10Gi"); err != nil || s != 10*GiB {
		t.Errorf("10Gi is %d bytes, %v", s, err)
	}
}
