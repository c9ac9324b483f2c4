package memory

import "testing"

func TestSpare(t *testing.T) {
	now := limits{{free: 100, inactiveFile: 50, size: 900}, {free: 120, inactiveFile: 80, size: 1000}}
	for name, c := range map[string]struct {
		thresholds  Thresholds
		spare, room int64
	}{
		"none":                           {Thresholds{Complete: true}, 150, 150},
		"the cgroup of Pods comes first": {Thresholds{Node: 30, Pods: 30, Complete: true}, 120, 120},
		"a high soft threshold":          {Thresholds{Node: 180, Pods: 30, Complete: true}, 20, 20},
		"below the threshold":            {Thresholds{Node: 250, Complete: true}, -50, 0},
		"an assumption takes no room":    {Thresholds{Node: 30, Pods: 30}, 100, 120},
		"more than the assumption":       {Thresholds{Node: 140, Pods: 140}, 10, 10},
	} {
		if spare, room := now.spare(c.thresholds), now.above(c.thresholds).room(0, 0); spare != c.spare || room != c.room {
			t.Errorf("%s: %d are spare, and there is room for %d", name, spare, room)
		}
	}
}

// TestHighThreshold: 4.5 GiB are available, and the kubelet evicts below 4 GiB. An explicit reserve ignores that.
func TestHighThreshold(t *testing.T) {
	dir, large, size := usedTwice(t)
	isActiveWith := func(reserve int64) bool {
		k := newLimitedKeeper(t, KeeperConfig{
			Reserve: reserve, OtherFiles: dir, Thresholds: func() Thresholds { return Thresholds{Node: 4 << 30, Complete: true} },
		}, func() int64 { return 4608 * mib })
		for range 100 { // the kernel skips pages that it is working on
			if k.relievePressure(t.Context()); activeBytes(t, large) <= size/10 {
				return false
			}
		}
		return true
	}
	if !isActiveWith(DefaultReserve) {
		t.Error("the pages are deactivated in spite of an explicit reserve")
	}
	if isActiveWith(0) {
		t.Error("the pages still count as used memory")
	}
}

// TestLoadingKeepsThreshold: a model is not loaded into the memory that the kubelet wants to be available.
func TestLoadingKeepsThreshold(t *testing.T) {
	dir, _ := makeTree(t)
	mustDrop(t, dir)
	k, err := NewKeeper(KeeperConfig{
		Trees:      func() []Tree { return []Tree{{Name: "m", Dir: dir, Keep: true}} },
		Thresholds: func() Thresholds { return Thresholds{Node: 1 << 50} },
	})
	if err != nil {
		t.Fatal(err)
	}
	k.loadModels(t.Context())
	if s, _ := k.State(dir); s.Read > 0 || s.Stopped == "" {
		t.Errorf("%+v", s)
	}
}
