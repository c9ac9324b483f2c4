package disks

import (
	"testing"

	"github.com/shoal-project/shoal/internal/testkit/disktest"
)

// TestPeerReportsItsDisk checks that shoal doctor gets its figures, and not what they are.
func TestPeerReportsItsDisk(t *testing.T) {
	t.Parallel()
	r := newRegion(t, disktest.Ext4)
	must(t, writeAndSync(r.node.disk.Path("large"), make([]byte, 300<<20)))
	status, err := r.node.Status(t.Context())
	if err != nil || status.Disk.WriteRate <= 0 || status.Disk.WriteCache <= 0 {
		t.Errorf("%+v, %v", status.Disk, err)
	}
}
