package image

import (
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer/peertest"
)

// TestManyFiles: an image whose file table would take too much memory is fetched as an ordinary image, without the
// table.
func TestManyFiles(t *testing.T) {
	for other, want := range map[int64]int64{0: maxTable, maxTables - maxTable/2: maxTable / 2, 10 * maxTables: smallTable} {
		if got := TableRoom(other); got != want {
			t.Errorf("beside %d bytes there is room for %d, want %d", other, got, want)
		}
	}
	r := peertest.NewRegion(t)
	table := r.Push("v1", peertest.ModelFiles(1)).Table.Size
	for room, ordinary := range map[int64]bool{table: false, table - 1: true} {
		image, err := Read(wait.Context(t), r.Open("v1"), "v1", room)
		if err != nil {
			t.Fatal(err)
		}
		if (image.Ordinary != nil) != ordinary || strings.Contains(image.Note(), "pack its small files") != ordinary {
			t.Errorf("with room for %d bytes of %d: an ordinary image: %t; %s", room, table, image.Ordinary != nil, image.Note())
		}
	}
}
