package eviction

import (
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/shoal-project/shoal/peer/memory"
)

const mib, gib, machine = 1 << 20, 1 << 30, 100 << 30

func configz(hard, soft, reclaim string) []byte {
	return fmt.Appendf(nil, `{"kubeletconfig":{"port":10250,"evictionHard":{"memory.available":%q,"nodefs.available":"10%%"},`+
		`"evictionSoft":{"memory.available":%q},"evictionMinimumReclaim":{"memory.available":%q}}}`, hard, soft, reclaim)
}

func TestParseConfig(t *testing.T) {
	for name, c := range map[string]struct {
		config     []byte
		node, pods int64
	}{
		"the default":                 {configz("100Mi", "", ""), 100 * mib, 100 * mib},
		"a share":                     {configz("7.5%", "", ""), 7680 * mib, 7680 * mib},
		"soft is only for the node":   {configz("1Gi", "5%", ""), 5 * gib, gib},
		"soft below hard":             {configz("2G", "1e9", ""), 2e9, 2e9},
		"the minimum reclaim":         {configz("0.5Gi", "2Gi", "1%"), 3 * gib, 1536 * mib},
		"only soft":                   {configz("", "2Gi", "1Gi"), 3 * gib, 0},
		"turned off":                  {configz("0%", "100%", "1Gi"), 0, 0},
		"no thresholds":               {[]byte(`{"kubeletconfig":{}}`), 0, 0},
		"more than the machine holds": {configz("9Ei", "", ""), machine, machine},
	} {
		got, err := parseConfig(c.config, machine)
		if want := (memory.Thresholds{Node: c.node, Pods: c.pods, Complete: true}); err != nil || got != want {
			t.Errorf("%s: %+v, %v; want %+v", name, got, err, want)
		}
	}
	for _, wrong := range []string{"much", "-1Gi", "101%", "NaN%", "%", "1e-999999999"} {
		if _, err := parseConfig(configz("1Gi", wrong, ""), machine); err == nil || !strings.Contains(err.Error(), wrong) {
			t.Errorf("%q: %v", wrong, err)
		}
	}
	for _, wrong := range []string{"", "{}", "<html>"} {
		if _, err := parseConfig([]byte(wrong), machine); err == nil {
			t.Errorf("%q is accepted", wrong)
		}
	}
}

// TestBothSourcesAgree: allocatable gives the kubelet's own hard threshold, whatever is reserved.
func TestBothSourcesAgree(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 200 {
		hard, pods := 1+random.Int64N(20*gib), machine-random.Int64N(20*gib)
		told, err := parseConfig(configz(fmt.Sprint(hard), "", ""), machine)
		derived, _ := fromAllocatable(pods-hard, []int64{pods, machine})
		if err != nil || told.Node != derived.Node || told.Pods != derived.Pods {
			t.Fatalf("%+v, %v; derived %+v", told, err, derived)
		}
	}
}

func FuzzParseConfig(f *testing.F) {
	f.Add(configz("100Mi", "5%", "1e6"))
	f.Fuzz(func(t *testing.T, raw []byte) {
		if got, err := parseConfig(raw, machine); err == nil && (got.Pods < 0 || got.Pods > got.Node || got.Node > 2*machine) {
			t.Errorf("%+v", got)
		}
	})
}

func TestFromAllocatable(t *testing.T) {
	for name, c := range map[string]struct {
		allocatable int64
		sizes       []int64
		want        int64 // -1: not known
	}{
		"the cgroup of all Pods":    {57, []int64{60, 64}, 3},
		"the peer has a limit, too": {57, []int64{2, 60, 64}, 3},
		"no cgroup":                 {57, []int64{64}, 7},
		"an older controller":       {0, []int64{60, 64}, -1},
		"more than the machine has": {70, []int64{64}, -1},
	} {
		got, ok := fromAllocatable(c.allocatable, c.sizes)
		if ok != (c.want >= 0) || ok && got != (memory.Thresholds{Node: c.want, Pods: c.want}) {
			t.Errorf("%s: %+v, %t", name, got, ok)
		}
	}
}

func TestFollower(t *testing.T) {
	var status atomic.Int32
	kubelet := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/configz" || r.Header.Get("Authorization") != "Bearer hush" {
			t.Errorf("%s with %q", r.URL, r.Header.Get("Authorization"))
		}
		w.Header().Set("Location", "/elsewhere")
		w.WriteHeader(int(status.Load()))
		_, _ = w.Write(configz("3Gi", "5Gi", ""))
	}))
	defer kubelet.Close()
	var allocatable int64
	f := &Follower{
		Kubelet: kubelet.Listener.Addr().String, Allocatable: func() int64 { return allocatable },
		Sizes: func() ([]int64, error) { return []int64{90 * gib, machine}, nil }, Log: slog.New(slog.DiscardHandler),
	}
	step := func(answer int32, times int, source string, node int64, problem string) {
		t.Helper()
		status.Store(answer)
		for range times {
			f.update(t.Context())
		}
		got, from := f.current()
		if p := f.Problem(); from != source || got.Node != node || (p == "") != (problem == "") || !strings.Contains(p, problem) {
			t.Errorf("%+v from %s, with the problem %q", got, from, p)
		}
	}
	step(http.StatusOK, 10, sourceNone, 0, "")
	allocatable = 87 * gib
	step(http.StatusOK, 10, sourceAllocatable, 3*gib, "") // there is no token

	f.TokenFile = filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(f.TokenFile, []byte("hush\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	step(http.StatusFound, quietFailures, sourceAllocatable, 3*gib, "")
	step(http.StatusForbidden, 1, sourceAllocatable, 3*gib, "403 Forbidden")
	step(http.StatusOK, 1, sourceKubelet, 5*gib, "")
	step(http.StatusServiceUnavailable, 1, sourceKubelet, 5*gib, "")
}
