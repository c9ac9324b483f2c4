package nodeprobe

import (
	"os"
	"testing"
	"testing/synctest"
	"time"
)

func TestTrialIsShort(t *testing.T) {
	for name, tc := range map[string]struct {
		each   time.Duration
		writes int
		rate   int64
	}{
		"slow disk": {time.Second / 8, 16, 128 << 20},
		"fast disk": {time.Second / 256, 64, 4 << 30},
	} {
		synctest.Test(t, func(t *testing.T) {
			var writes int
			rate, err := timeWrites(func() (int, error) {
				writes++
				time.Sleep(tc.each)
				return trialWrite, nil
			})
			if err != nil || rate != tc.rate || writes != tc.writes {
				t.Errorf("%s: rate %d after %d writes, %v", name, rate, writes, err)
			}
		})
	}
}

func TestNoRateOfAnotherDisk(t *testing.T) {
	scratch, err := os.CreateTemp(t.TempDir(), "")
	if err != nil {
		t.Fatal(err)
	}
	defer scratch.Close()
	if rate, err := WriteRate(scratch, "/proc"); err == nil {
		t.Errorf("got the rate %d", rate)
	}
}
