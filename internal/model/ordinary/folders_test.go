package ordinary

import (
	"context"
	"os"
	"strconv"
	"testing"
	"time"
)

// TestManyReplacedFolders removes as many folders as an image may have. That takes about a second. If each removal looked
// at all folders, it would take half an hour, and a small hostile image could keep a node busy for that long.
func TestManyReplacedFolders(t *testing.T) {
	root, err := os.OpenRoot(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer root.Close()
	const n = 500_000
	u := &unpacker{root: root, folders: folder{}}
	for i := range n {
		u.folders[strconv.Itoa(i)] = nil // only in memory: the disk would need minutes
	}
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	for i := 0; i < n && ctx.Err() == nil; i++ {
		if err := u.removeTree(strconv.Itoa(i)); err != nil {
			t.Fatal(err)
		}
	}
	if len(u.folders) > 0 {
		t.Errorf("%d of %d folders are left", len(u.folders), n)
	}
}
