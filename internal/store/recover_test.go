package store

import "testing"

func TestIsTrusted(t *testing.T) {
	l := &layout{
		files:   []blobFile{{"files/0", 100}, {"files/1", 100}},
		extents: []extent{{0, 100, 0, 0}, {100, 100, 1, 0}},
	}
	for name, tc := range map[string]struct {
		off, n int64
		files  []fileCondition
		need   fileCondition
		want   bool
	}{
		"in an unchanged file":          {0, 50, []fileCondition{fileUnchanged, fileModified}, fileUnchanged, true},
		"partly in a modified file":     {80, 50, []fileCondition{fileUnchanged, fileModified}, fileUnchanged, false},
		"in a modified file":            {100, 100, []fileCondition{fileUnchanged, fileModified}, fileUnchanged, false},
		"raw blob in a modified file":   {100, 100, []fileCondition{fileUnchanged, fileModified}, fileModified, true},
		"raw blob, one file is missing": {80, 50, []fileCondition{fileLost, fileModified}, fileModified, false},
	} {
		if got := l.isTrusted(tc.off, tc.n, tc.files, tc.need); got != tc.want {
			t.Errorf("%s: %v, want %v", name, got, tc.want)
		}
	}
}
