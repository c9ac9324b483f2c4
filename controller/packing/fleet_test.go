package packing

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"path"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/controller/sources"
	"github.com/shoal-project/shoal/internal/fleetregistry"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/testkit/faults"
	"github.com/shoal-project/shoal/internal/testkit/modelhubtest"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

const fleetModel, fleetWeights, fleetBytes = "Acme/Model", "weights.bin", 2 << 20

// testFleet is a model hub and a registry that clusters share.
type testFleet struct {
	t        *testing.T
	hub      *modelhubtest.Server
	registry *registryserver.Server
	dir      string
}

func newTestFleet(t *testing.T, users map[string]string, fault func(*http.Request) faults.Fault) testFleet {
	t.Helper()
	f := testFleet{t: t, hub: modelhubtest.Start(modelhubtest.Config{Faults: fault}), dir: t.TempDir()}
	t.Cleanup(f.hub.Close)
	f.commit(1)
	var err error
	if f.registry, err = registryserver.New(registryserver.Config{Dir: f.dir, Users: users, Faults: fault}); err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	running.Go(func() { f.registry.Run(t.Context()) })
	t.Cleanup(running.Wait)
	return f
}

func onlyOperator() map[string]string { return map[string]string{"operator": "password"} }

func (f testFleet) commit(fill byte) {
	f.hub.Commit(fleetModel, map[string][]byte{
		fleetWeights: bytes.Repeat([]byte{fill}, fleetBytes), "config.json": []byte("{}"), "empty.txt": {},
	})
}

// cluster returns the packer of a cluster, and the task of its namespace team.
func (f testFleet) cluster(name string, secret v1alpha1.SecretName) (*Packer, Task) {
	host := f.registry.Addr().String()
	secrets := map[string]map[string][]byte{
		"team/hf":    {"token": []byte(modelhubtest.Token)},
		"shoal/push": {".dockerconfigjson": fmt.Appendf(nil, `{"auths":{%q:{"username":"operator","password":"password"}}}`, host)},
	}
	client := registries.NewClient(func(_ context.Context, namespace, name string) (map[string][]byte, error) {
		return secrets[namespace+"/"+name], nil
	}, map[string]string{host: "http://" + host})
	client.Fleet = fleetregistry.Registry{
		Host: host, Cluster: name, SecretNamespace: "shoal", Secret: "push", PullSecret: "push",
		HuggingFace: f.hub.HuggingFace, ModelScope: f.hub.ModelScope,
	}
	source := &v1alpha1.HuggingFaceSource{Model: fleetModel, Endpoint: v1alpha1.Endpoint(f.hub.HuggingFace), Secret: secret}
	return &Packer{Registries: client, OpenSource: sources.Opener{}.Open}, Task{
		Namespace: "team", Source: &v1alpha1.ModelSource{HuggingFace: source}, Rules: model.CurrentRules,
		To: registries.Location{Host: host, Repository: client.Fleet.FolderOf("team") + "/model", Tag: "use-1"},
	}
}

func (f testFleet) pack(p *Packer, task Task) (result Result, warnings string) {
	f.t.Helper()
	result, err := p.Pack(wait.Context(f.t), task, func(p Progress) { warnings = p.Warnings })
	if err != nil {
		f.t.Error(err)
	}
	return result, warnings
}

func (f testFleet) free(p *Packer, task Task) {
	f.t.Helper()
	if err := p.FreeInFleet(wait.Context(f.t), task); err != nil {
		f.t.Error(err)
	}
}

// wasRead checks how often the source has sent the weights. Checks read their first bytes, too.
func (f testFleet) wasRead(times int64) {
	f.t.Helper()
	if sent := f.hub.Sent(fleetWeights); sent/fleetBytes != times || sent%fleetBytes > 1<<10 {
		f.t.Errorf("the source has sent %d bytes, want %d times %d", sent, times, fleetBytes)
	}
}

// tags returns the tags of the repositories that match a pattern.
func (f testFleet) tags(pattern string) []string {
	found, _ := filepath.Glob(f.dir + "/docker/registry/v2/repositories/shoal-by-name/" + pattern + "/_manifests/tags/*")
	return found
}

// TestFleetReadsOnce: clusters start together, one frees the model, another joins, and all free it.
func TestFleetReadsOnce(t *testing.T) {
	for name, lacks := range map[string]func(*http.Request) bool{
		"all features": func(*http.Request) bool { return false },
		"no mounts":    func(r *http.Request) bool { return r.URL.Query().Has("mount") },
		"deletes only by digest": func(r *http.Request) bool {
			return r.Method == http.MethodDelete && !strings.HasPrefix(path.Base(r.URL.Path), "sha256:")
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newTestFleet(t, onlyOperator(), func(r *http.Request) (fault faults.Fault) {
				if lacks(r) {
					fault.Status = http.StatusMethodNotAllowed
				}
				return fault
			})
			var results [3]Result
			var packing sync.WaitGroup
			for i, secret := range []v1alpha1.SecretName{"", "", "hf"} {
				packing.Go(func() { results[i], _ = f.pack(f.cluster(fmt.Sprint(i), secret)) })
			}
			packing.Wait()
			f.free(f.cluster("0", ""))
			f.free(f.cluster("1", ""))
			late, _ := f.pack(f.cluster("3", ""))
			if f.wasRead(1); results != [3]Result{late, late, late} {
				t.Errorf("the images differ: %+v and %+v", results, late)
			}
			if got := f.registry.Received(); name != "no mounts" && got > 2*fleetBytes {
				t.Errorf("the registry has received %d bytes", got)
			}
			f.commit(2)
			moved, _ := f.pack(f.cluster("3", ""))
			if f.wasRead(2); moved.Digest == late.Digest || len(f.tags("public/*")) != 2 || len(f.tags("*/team/*")) != 4 {
				t.Errorf("after a new commit: %+v, with the notes %q", moved, f.tags("public/*"))
			}
			f.free(f.cluster("2", ""))
			f.free(f.cluster("3", ""))
			if left := append(f.tags("public/*"), f.tags("*/team/*")...); len(left) > 0 {
				t.Errorf("tags are left: %q", left)
			}
		})
	}
}

// TestFleetWithoutDeletion: notes that cannot be deleted, as on ghcr.io, fail no packing.
func TestFleetWithoutDeletion(t *testing.T) {
	t.Parallel()
	f := newTestFleet(t, onlyOperator(), func(r *http.Request) (fault faults.Fault) {
		if r.Method == http.MethodDelete {
			fault.Status = http.StatusMethodNotAllowed
		}
		return fault
	})
	first, warnings := f.pack(f.cluster("one", ""))
	if !strings.Contains(warnings, "notes for other clusters") {
		t.Errorf("the warnings are %q", warnings)
	}
	second, _ := f.pack(f.cluster("two", ""))
	if f.wasRead(1); second != first {
		t.Errorf("the images differ: %+v and %+v", first, second)
	}
	f.hub.Restrict(fleetModel, modelhubtest.Gated)
	f.pack(f.cluster("three", "hf")) // it writes a note to see whether the registry is private
}

// TestFleetChecksBytes: an image that claims the source's hashes, and has other bytes, is not used.
func TestFleetChecksBytes(t *testing.T) {
	t.Parallel()
	var wrong atomic.Bool
	f := newTestFleet(t, onlyOperator(), func(r *http.Request) faults.Fault {
		return faults.Fault{At: 1 << 20, Flip: wrong.Load() && strings.Contains(r.URL.Path, "/one/team/model/blobs/")}
	})
	want, _ := f.pack(f.cluster("one", ""))
	wrong.Store(true)
	got, warnings := f.pack(f.cluster("two", ""))
	if f.wasRead(2); got != want || !strings.Contains(warnings, "is read from the source") {
		t.Errorf("got %+v and %q, want %+v", got, warnings, want)
	}
}

// TestFleetTurnAfterFailure: a cluster that cannot pack holds up no other.
func TestFleetTurnAfterFailure(t *testing.T) {
	t.Parallel()
	f := newTestFleet(t, onlyOperator(), func(r *http.Request) (fault faults.Fault) {
		if strings.Contains(r.URL.Path, "/one/team/model/blobs/uploads") {
			fault.Status = http.StatusForbidden
		}
		return fault
	})
	p, task := f.cluster("one", "")
	if _, err := p.Pack(wait.Context(t), task, func(Progress) {}); !RegistryAtFault(err) || len(f.tags("public/*")) > 0 {
		t.Errorf("got %v, and the notes %q", err, f.tags("public/*"))
	}
}

func TestFleetSharesOnlyPublicModels(t *testing.T) {
	for name, c := range map[string]struct {
		access modelhubtest.Access
		change func(*fleetregistry.Registry, *v1alpha1.ModelSource)
		reads  int64
	}{
		"gated":   {access: modelhubtest.Gated, reads: 2},
		"private": {access: modelhubtest.Private, reads: 2},
		"a user's endpoint": {reads: 2, change: func(r *fleetregistry.Registry, _ *v1alpha1.ModelSource) {
			r.HuggingFace += "/other"
		}},
		"ModelScope": {reads: 1, change: func(r *fleetregistry.Registry, s *v1alpha1.ModelSource) {
			s.HuggingFace, s.ModelScope = nil, &v1alpha1.ModelScopeSource{Model: fleetModel, Endpoint: v1alpha1.Endpoint(r.ModelScope)}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newTestFleet(t, onlyOperator(), nil)
			f.hub.Restrict(fleetModel, c.access)
			for _, cluster := range []string{"one", "two"} {
				p, task := f.cluster(cluster, "hf")
				if c.change != nil {
					c.change(&p.Registries.Fleet, task.Source)
				}
				f.pack(p, task)
			}
			f.wasRead(c.reads)
		})
	}
}

// TestFleetAfterGating: a model that was public is not lent without the source's consent, and does
// not go to a registry that everybody can read.
func TestFleetAfterGating(t *testing.T) {
	t.Parallel()
	f := newTestFleet(t, nil, nil)
	f.pack(f.cluster("one", ""))
	f.hub.Restrict(fleetModel, modelhubtest.Gated)
	for secret, want := range map[v1alpha1.SecretName]string{"": "gated", "hf": "require a login"} {
		p, task := f.cluster("two", secret)
		_, err := p.Pack(wait.Context(t), task, func(Progress) {})
		if !strings.Contains(fmt.Sprint(err), want) || len(f.tags("two/*/*")) > 0 {
			t.Errorf("with the Secret %q: %v, and the tags %q", secret, err, f.tags("two/*/*"))
		}
	}
}

// TestFleetNames: these repositories are refused before any request.
func TestFleetNames(t *testing.T) {
	f := newTestFleet(t, onlyOperator(), nil)
	p, task := f.cluster("one", "")
	host := task.To.Host
	for name, l := range map[string]registries.Location{
		"another namespace": {Host: host, Repository: "shoal-by-name/one/other/model"},
		"a longer name":     {Host: host, Repository: "shoal-by-name/one/team-b/model"},
		"another cluster":   {Host: host, Repository: "shoal-by-name/two/team/model"},
		"notes":             {Host: host, Repository: "shoal-by-name/public/model"},
		"behind a proxy":    {Host: host, Repository: "proxy/" + task.To.Repository},
		"another spelling":  {Host: strings.Replace(host, "127.0.0.1", "localhost", 1), Repository: task.To.Repository},
	} {
		l.Tag = "v1"
		_, target := p.Registries.Open(t.Context(), "team", l)
		_, login := p.Registries.PullConfig(t.Context(), "team", l)
		_, _, source := registries.ImageLocation(&v1alpha1.ImageSource{Reference: l.Reference()})
		_, image := registries.ParseContainerImage(l.Reference())
		for use, err := range map[string]error{"target": target, "login": login, "source": source, "image": image} {
			if !errors.Is(err, fleetregistry.ErrReserved) {
				t.Errorf("%s, as %s: %v", name, use, err)
			}
		}
	}
}
