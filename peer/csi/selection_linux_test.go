package csi

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

type mountinfo struct {
	Mounts
	text string
}

func (m mountinfo) Selections() ([]string, error) { return selectionsIn(m.text), nil }

type checkedPods struct {
	slowSelector
	uids []string
}

func (c *checkedPods) CheckSelection(_, uid string) { c.uids = append(c.uids, uid) }

func TestSelectionsOfAnyFolderAreChecked(t *testing.T) {
	_, d := newFake(t)
	line := func(folder, pod string) string {
		folder = strings.Replace(folder, "ID", strings.Repeat("a", 64), 1)
		return fmt.Sprintf("7 6 8:1 /old/models/%s %s/volumes/kubernetes.io~csi/v/mount ro - ext4 /dev/sda1 rw\n", folder, pod)
	}
	const shown = "by-name/.selections/ID/shown"
	d.cfg.Mounts = mountinfo{text: line(shown, d.root+"/moved") + line(shown+"//deleted", d.root+"/deleted") +
		line("ID", d.root+"/model") + line(shown, "/other/kubelet")}
	var node checkedPods
	if err := d.resumeSelections(&node); err != nil || !slices.Equal(node.uids, []string{"moved", "deleted"}) {
		t.Errorf("%v, %v", node.uids, err)
	}
}
