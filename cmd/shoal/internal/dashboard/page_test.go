package dashboard

import (
	"context"
	"errors"
	"fmt"
	"html"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/kube/nodeview"
	"github.com/shoal-project/shoal/tracker/wire"
)

// example has one model in a cluster with 30 nodes, and in one whose nodes are not known.
func example() Data {
	d := &v1alpha1.ModelDistribution{ObjectMeta: metav1.ObjectMeta{Namespace: "team", Name: "m"}}
	d.Spec.ModelVersion = "v3"
	d.Status.Clusters = []v1alpha1.ClusterStatus{
		{Name: "east", Replica: "team.m", Nodes: v1alpha1.NodesStatus{Wanted: 99}},
		{Name: "west", Replica: "team.m", Nodes: v1alpha1.NodesStatus{Wanted: 5, OnDisk: 3, InMemory: 1}},
	}
	east := nodeview.Cluster{Name: "east"}
	east.Settled, east.Models = true, []wire.ModelUse{{Name: "other.m", Bytes: 1 << 30}, {Name: "team.m", Pods: 2}}
	for i := range 30 {
		east.Nodes = append(east.Nodes, wire.NodeState{Name: fmt.Sprintf("n%02d", i), Places: "-M", Disk: wire.Disk{Size: 9 << 30, Room: 4 << 30}})
	}
	east.Nodes[7].Places = "WM"
	east.Nodes[29].Places, east.Nodes[29].Transfers = "-F", []wire.Transfer{{Model: 1, Error: "<b>full</b>"}}
	return Data{
		Distributions: []*v1alpha1.ModelDistribution{d},
		Fleet:         nodeview.Fleet{Clusters: []nodeview.Cluster{east, {Name: "west", Indirect: true, Error: "only counts"}}},
	}
}

// makeReady leaves one Ready model without a preload, on one node at this place.
func makeReady(d *Data, place string) {
	md := d.Distributions[0]
	md.Status = v1alpha1.ModelDistributionStatus{Phase: v1alpha1.PhaseReady, ObservedGeneration: 1}
	md.Status.Clusters = []v1alpha1.ClusterStatus{{Name: "east", Replica: "team.m", Ready: true}}
	for _, kind := range []string{"Ready", "SourceResolved", "Packaged", "Synced", "Distributed", "Preloaded"} {
		md.Status.Conditions = append(md.Status.Conditions, metav1.Condition{Type: kind, Status: metav1.ConditionTrue})
	}
	east := nodeview.Cluster{Name: "east"}
	east.Settled, east.Models = true, []wire.ModelUse{{Name: "team.m"}}
	east.Nodes = []wire.NodeState{{Name: "n", Places: place, Silent: place == "?"}}
	d.Fleet.Clusters = []nodeview.Cluster{east}
}

// TestReadyDistribution: the phase Ready is green only if nodes are seen to have the model.
func TestReadyDistribution(t *testing.T) {
	for name, tc := range map[string]struct {
		place                   string
		change                  func(*Data)
		label, says, live, late string
		tone                    tone
	}{
		"on a node":     {place: "D", label: "Ready", tone: toneGood, live: "Live", late: "Nothing"},
		"on no node":    {place: "-", label: "Ready, on no node", tone: tonePlain, says: "No node has it", live: "Live", late: "Nothing"},
		"for a Pod":     {place: "A", label: "Ready, arriving", tone: toneBusy, live: "Live", late: "1 model is on the way"},
		"a Pod's fails": {place: "F", label: "Ready, needs help", tone: toneBad, says: "1 node cannot get it", live: "Live", late: "1 model needs help"},
		"a silent node": {place: "?", label: "Ready, needs help", tone: toneBad, says: "stopped reporting", live: "Live", late: "1 model needs help"},
		"after a refresh": {
			place: "A", change: func(d *Data) { d.Fleet.Clusters[0].Models[0].Earlier = 1 },
			label: "Ready, updating", tone: toneBusy, says: "1 node still has an earlier version", live: "Live", late: "1 model is on the way",
		},
		"a new tracker": {
			place: "-", change: func(d *Data) { d.Fleet.Clusters[0].Settled = false },
			label: "Ready", tone: tonePlain, says: "not known", live: "Live", late: "Not known",
		},
		"a cluster does not answer": {
			place: "D", change: func(d *Data) { d.Fleet.Clusters[0] = nodeview.Cluster{Name: "east", Error: "down"} },
			label: "Ready", tone: tonePlain, says: "not known", live: "Incomplete", late: "Not known",
		},
		"a cluster does not answer during a preload": {
			place: "D", change: func(d *Data) {
				d.Fleet.Clusters[0] = nodeview.Cluster{Name: "east", Error: "down"}
				d.Distributions[0].Status.Clusters[0].Nodes = v1alpha1.NodesStatus{Wanted: 2, OnDisk: 1}
			},
			label: "Ready, needs help", tone: toneBad, live: "Incomplete", late: "1 model needs help",
		},
		"no viewer": {
			place: "D", change: func(d *Data) { d.Fleet, d.FleetErr = nodeview.Fleet{}, nodeview.DeniedError{} },
			label: "Ready", tone: tonePlain, says: "not known", live: "Live", late: "Not known",
		},
	} {
		t.Run(name, func(t *testing.T) {
			d := example()
			makeReady(&d, tc.place)
			if tc.change != nil {
				tc.change(&d)
			}
			v := newView("", d, choice{}, time.Now())
			m := v.Models.Rows[0]
			if m.Label != tc.label || m.Tone != tc.tone || !strings.Contains(m.Summary, tc.says) || v.Live != tc.live || v.Answers[1].Head != tc.late {
				t.Errorf("%s (%s): %s\nheader: %s, late: %s\nwant %+v", m.Label, m.Tone, m.Summary, v.Live, v.Answers[1].Head, tc)
			}
		})
	}
}

func newPage(t testing.TB, d Data) *Page {
	t.Helper()
	p, err := Listen(t.Context(), Config{Listen: "127.0.0.1:0", Read: func(context.Context) Data { return d }})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.listener.Close() })
	return p
}

func request(p *Page, method, url string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	p.ServeHTTP(w, httptest.NewRequest(method, url, nil))
	return w
}

func TestView(t *testing.T) {
	for name, tc := range map[string]struct {
		change       func(*Data)
		query        string
		shows, hides []string
	}{
		"everything": {shows: []string{
			"2 models, 30 nodes", "team/m v3 Pending - 30 in memory, 2 on disk, 2 waiting, 1 failed, as last reported", "west: only counts",
			"Which disk fills next? n07 It has room for 3GiB more.", "n29 east ✕ n00", "failed <b>full</b>", "1 to 25 of 30",
		}},
		"one model": {query: "model=team.m", shows: []string{"The way of team/m", "2 Pods have mounted it", "Node Cluster team/m n29"}},
		"a filter":  {query: "node=N0&cluster=east", shows: []string{"n09"}, hides: []string{"n10", "n29 east"}},
		"one node": {
			change: func(d *Data) { d.Fleet.Clusters[0].Nodes[0].Name = "n1" }, query: "node=n1",
			shows: []string{"Node n1 in east", "team/m v3 in memory"}, hides: []string{"n10"},
		},
		"one node of a namespace": {
			change: func(d *Data) { d.Namespace = "team" }, query: "node=n07", shows: []string{"Node n07"}, hides: []string{"other.m"},
		},
		"a replaced image": {
			change: func(d *Data) {
				d.Fleet.Clusters[0].Models[0] = wire.ModelUse{Name: "other.m@0123456789ab", Reference: "r:5000/m@sha256:0123456789abcdef"}
			},
			query: "model=other.m@0123456789ab", shows: []string{"other.m, earlier 0123456789ab", "Pods unknown", "Its Pods count for other.m."},
		},
		"a late page":   {query: "nodes=77", shows: []string{"26 to 30 of 30"}},
		"a wrong model": {query: "model=gone", shows: []string{"there is no model gone"}},
		"one namespace": {change: func(d *Data) { d.Namespace = "team" }, shows: []string{"team/m"}, hides: []string{"other.m"}},
		"an unreachable cluster": {
			change: func(d *Data) { d.Distributions[0].Status.Clusters[1].Unreachable = true },
			shows:  []string{"29 in memory, 1 failed, 5 unknown"},
		},
		"no connection": {
			change: func(d *Data) {
				*d = Data{DistributionsErr: errors.New("no API server"), FleetErr: errors.New("no proxy")}
			},
			shows: []string{"no API server", "no proxy"}, hides: []string{"0 models", "There are no models", "Nothing"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			d := example()
			if tc.change != nil {
				tc.change(&d)
			}
			p := newPage(t, d)
			text := regexp.MustCompile(`<[^>]*>`).ReplaceAllString(request(p, http.MethodGet, p.URL()+"?"+tc.query).Body.String(), " ")
			text = html.UnescapeString(strings.Join(strings.Fields(text), " "))
			for _, want := range tc.shows {
				if !strings.Contains(text, want) {
					t.Errorf("want %q in: %s", want, text)
				}
			}
			for _, unwanted := range tc.hides {
				if strings.Contains(text, unwanted) {
					t.Errorf("%q is in: %s", unwanted, text)
				}
			}
		})
	}
}

func TestPageNeedsItsAddress(t *testing.T) {
	p := newPage(t, example())
	for _, tc := range []struct {
		method, url string
		want        int
	}{
		{"GET", p.URL(), 200},
		{"GET", p.URL() + "page.js", 200},
		{"GET", "http://localhost:1/" + p.secret + "/", 200},
		{"GET", "http://[::1]/" + p.secret, 302},
		{"GET", p.URL() + "page.html", 404},
		{"POST", p.URL(), 405},
		{"GET", "http://127.0.0.1/", 403},
		{"GET", "http://127.0.0.1/" + p.secret[1:] + "/", 403},
		{"GET", "http://127.0.0.1.example.com/" + p.secret + "/", 403},
	} {
		if w := request(p, tc.method, tc.url); w.Code != tc.want || w.Header().Get("Content-Security-Policy") == "" {
			t.Errorf("%s %s: %d, want %d", tc.method, tc.url, w.Code, tc.want)
		}
	}
	for _, address := range []string{":0", "0.0.0.0:0", "8080"} {
		if _, err := Listen(t.Context(), Config{Listen: address}); err == nil || !strings.Contains(err.Error(), "loopback") {
			t.Errorf("--listen %s: %v", address, err)
		}
	}
}

// FuzzChoice: no address breaks the page, or puts an element into it.
func FuzzChoice(f *testing.F) {
	f.Add(`"><script>`, "-1")
	f.Add("team.m", "9223372036854775807")
	p := newPage(f, example())
	f.Fuzz(func(t *testing.T, text, number string) {
		query := url.Values{"model": {text}, "node": {text}, "cluster": {text}, "nodes": {number}, "disks": {number}}
		if w := request(p, http.MethodGet, p.URL()+"?"+query.Encode()); w.Code != http.StatusOK || strings.Count(w.Body.String(), "<script") != 1 {
			t.Errorf("%d: %s", w.Code, w.Body)
		}
	})
}
