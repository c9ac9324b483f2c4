package e2e

import (
	"context"
	"fmt"
	"os"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// fileWalk calls a function with each file of a model.
type fileWalk func(func(*os.File) error)

// readsReloaded drops files from the page cache. It checks that the peer loads them again, and that
// a Pod reads these pages. Some machines evict unused pages within seconds, so the test locks each
// page once the peer has loaded it. It never loads a page itself.
func readsReloaded(t *testing.T, client kubernetes.Interface, pod *corev1.Pod, eachFile fileWalk) {
	t.Helper()
	must(t, until(within(t), func(context.Context) error {
		eachFile(dropPages) // the kernel skips pages that are being read
		if share := cachedShare(eachFile); share >= 0.05 {
			return fmt.Errorf("%.1f %% of the model cannot be dropped from memory", 100*share)
		}
		return nil
	}))
	mappings := mapFiles(eachFile)
	defer func() {
		for _, m := range mappings {
			must(t, unix.Munmap(m))
		}
	}()
	dropped, node := time.Now(), pod.Spec.NodeName
	must(t, wait.PollEvery(within(t), 100*time.Millisecond, func(context.Context) error {
		share := lockLoaded(t, mappings)
		if share < 0.999 {
			return fmt.Errorf("%s has %.1f %% of the model in memory", node, 100*share)
		}
		return nil
	}))
	t.Logf("%s has the model in memory again after %.1f s", node, time.Since(dropped).Seconds())
	fromDisk := readsFast(t, client, pod)
	if fromDisk > 0.01 {
		t.Errorf("%s read %.1f %% of the model from the disk", pod.Name, 100*fromDisk)
	}
}

// mapFiles maps files without loading them. The caller unmaps them.
func mapFiles(eachFile fileWalk) (mappings [][]byte) {
	eachFile(func(f *os.File) error {
		info, err := f.Stat()
		if err != nil || info.Size() == 0 {
			return err
		}
		m, err := unix.Mmap(int(f.Fd()), 0, int(info.Size()), unix.PROT_READ, unix.MAP_SHARED)
		if err != nil {
			return err
		}
		mappings = append(mappings, m)
		return unix.Madvise(m, unix.MADV_RANDOM) // locking a page must not read the next ones
	})
	return mappings
}

// lockLoaded locks the pages that are in memory, and returns their share of all pages.
func lockLoaded(t *testing.T, mappings [][]byte) float64 {
	t.Helper()
	page := os.Getpagesize()
	var locked, all int
	for _, m := range mappings {
		loaded := make([]byte, (len(m)+page-1)/page)
		_, _, errno := unix.Syscall(unix.SYS_MINCORE,
			uintptr(unsafe.Pointer(&m[0])), uintptr(len(m)), uintptr(unsafe.Pointer(&loaded[0])))
		if errno != 0 {
			t.Fatal("mincore: ", errno)
		}
		all += len(loaded)
		for first := 0; first < len(loaded); {
			end := first
			for end < len(loaded) && loaded[end]&1 != 0 {
				end++
			}
			if end > first {
				must(t, unix.Mlock(m[first*page:min(end*page, len(m))]))
			}
			locked += end - first
			first = end + 1
		}
	}
	return float64(locked) / float64(all)
}
