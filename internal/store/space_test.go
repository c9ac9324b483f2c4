package store

import "testing"

func TestMissingBytes(t *testing.T) {
	for name, tc := range map[string]struct {
		cfg                         Config
		free, coming, charged, want int64
	}{
		"no limits":           {Config{}, 25, 20, 130, -5},
		"space to keep free":  {Config{KeepFree: 10}, 25, 20, 130, 5},
		"quota is exceeded":   {Config{KeepFree: 10, Quota: 100}, 25, 20, 130, 30},
		"quota is far":        {Config{KeepFree: 10, Quota: 1000}, 25, 20, 130, 5},
		"disk is too small":   {Config{Quota: 1000}, 25, 40, 130, 15},
		"room in both limits": {Config{KeepFree: 5, Quota: 150}, 50, 20, 130, -20},
	} {
		if got := tc.cfg.missingBytes(tc.free, tc.coming, tc.charged); got != tc.want {
			t.Errorf("%s: %d, want %d", name, got, tc.want)
		}
	}
}
