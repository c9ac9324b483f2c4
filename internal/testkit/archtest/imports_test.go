package archtest

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/shoal-project/shoal"

// rule says which packages of this module a package may import. In patterns, "x" is the package x itself, and "x/..."
// is everything below it, without x.
type rule struct {
	importer string
	imports  []string
	why      string
}

// The first rule whose pattern matches the importing package counts. A package without a rule is an error, so that
// somebody decides what a new package may import.
var rules = []rule{
	{"api", []string{"internal/..."}, "api, model and internal import nothing of the components"},
	{"api/...", []string{"api", "api/...", "internal/..."}, "api, model and internal import nothing of the components"},
	{"internal/kube/nodeview", []string{"api/...", "tracker/client", "tracker/wire", "internal/..."}, "the controller serves it and commands read it, so it cannot be internal to either"},
	{"internal/kube/modeluse", []string{"api/...", "model/source/modelhub", "internal/..."}, "admission, the hub and commands read the annotation in the same way"},
	{"internal/kube/podmodels", []string{"api/...", "internal/..."}, "the controller and commands name the same Pods"},
	{"internal/kube/cacheuse", []string{"api/...", "internal/..."}, "admission and commands describe a container in the same way"},
	{"internal/buckets", []string{"model/source/bucket", "model/source/remote", "internal/..."}, "sources know the model and nothing else"},
	{"internal/buckets/...", []string{"model/source", "model/source/bucket", "internal/..."}, "sources know the model and nothing else"},
	{"internal/signature", []string{"model", "internal/..."}, "model.sig is compared with the files of an image"},
	{"internal/signature/modelsig", []string{"model", "internal/..."}, "its advice depends on the packing rules"},
	{"internal/hubcache", nil, "the layout of a client's cache is only names"},
	{"internal/testkit/testbed/regiontest", []string{"tracker/client", "tracker/wire", "internal/..."}, "it runs the components as processes, and calls the tracker like a controller"},
	{"internal/testkit/testbed/podvolume", []string{"peer/csi", "internal/..."}, "it calls the CSI driver like a kubelet"},
	{"internal/...", []string{"internal/..."}, "api, model and internal import nothing of the components"},
	{"charts", nil, "the chart is data"},
	{"model", []string{"model/internal/sha256lanes", "internal/..."}, "api, model and internal import nothing of the components"},
	{"model/ordinary", []string{"model", "model/internal/tarscan", "internal/..."}, "ordinary images are described with the checks of model"},
	{"model/publish", []string{"model", "model/ordinary", "model/internal/...", "internal/..."}, "what moves images knows their format and calls sources by its own interface"},
	{"model/internal/...", []string{"model", "model/source", "model/internal/...", "internal/..."}, "what sources and publish share knows neither"},
	{"model/source", []string{"model", "internal/..."}, "sources know the model and nothing else"},
	{"model/source/...", []string{"model", "model/source", "model/source/bucket", "model/source/remote", "model/internal/...", "internal/..."}, "sources know the model and nothing else"},

	{"mirror/internal/sharedendpoint", []string{"mirror/internal/...", "model", "model/publish", "model/source/modelhub", "model/source/remote", "internal/..."}, "it reads model hubs as a packing does, into the mirror's cache"},
	{"mirror", []string{"mirror/internal/...", "model", "model/source/modelhub", "swarm", "tracker/client", "tracker/wire", "peer/store", "internal/..."}, "the mirror sees model, swarm, the tracker's client and the store in which it keeps blobs"},
	{"mirror/...", []string{"mirror", "mirror/...", "model", "swarm", "tracker/client", "tracker/wire", "peer/store", "internal/..."}, "the mirror sees model, swarm, the tracker's client and the store in which it keeps blobs"},

	{"tracker/wire", []string{"model", "internal/..."}, "messages are data that every component imports"},
	{"tracker/internal/delta", []string{"tracker/wire"}, "changes are data that the tracker and its client share"},
	{"tracker/client", []string{"tracker/internal/delta", "tracker/wire", "model", "internal/..."}, "the tracker's client is what others import: it must not bring the tracker along"},
	{"tracker/lease", []string{"tracker/wire", "model", "internal/..."}, "leases are a plain data structure"},
	{"tracker", []string{"tracker/...", "model", "internal/..."}, "the tracker sees model and its own parts"},
	{"swarm", []string{"tracker/wire", "model", "internal/..."}, "the swarm sees model and messages; leases and storage come through its interfaces"},

	{"peer/store", []string{"model", "internal/..."}, "the parts of a node see model and not each other: peer connects them"},
	{"peer/store/...", []string{"peer/store", "model", "internal/..."}, "the parts of a node see model and not each other: peer connects them"},
	{"peer/gossip", []string{"model", "internal/..."}, "the parts of a node see model and not each other: peer connects them"},
	{"peer/yield", []string{"model", "internal/..."}, "the parts of a node see model and not each other: peer connects them"},
	{"peer/memory", []string{"model", "internal/..."}, "the parts of a node see model and not each other: peer connects them"},
	{"peer/endpoint", []string{"model", "internal/..."}, "endpoint and csi declare interfaces for what they need of a node"},
	{"peer/csi", []string{"model", "internal/..."}, "endpoint and csi declare interfaces for what they need of a node"},
	{"peer/internal/image", []string{"peer/store", "peer/transfer", "model", "model/ordinary", "internal/..."}, "an image describes itself to the store, and knows no other part"},
	{"peer/internal/state", []string{"peer/internal/image", "tracker/wire", "internal/..."}, "saved state is data: it asks nobody"},
	{"peer/internal/signed", []string{"peer/internal/image", "peer/internal/state", "peer/store", "model", "internal/..."}, "a node trusts neither tracker nor mirror for signatures"},
	{"peer/internal/folder", []string{"peer/internal/state", "peer/csi", "peer/store", "tracker/wire", "internal/..."}, "folders are claimed and removed without a running peer"},
	{"peer/internal/advice", []string{"peer/csi", "peer/store", "swarm", "internal/..."}, "advice only reads the errors of others"},
	{"peer/internal/vouch", []string{"peer/internal/image", "peer/internal/state", "peer/store", "tracker/wire", "model", "internal/..."}, "neighbours hand on what is saved, and ask no registry"},
	{"peer/internal/access", []string{"peer/internal/image", "peer/internal/state", "peer/internal/vouch", "peer/store", "peer/transfer", "model", "internal/..."}, "whether a node may have an image depends on registries, neighbours and saved verdicts only"},
	{"peer/internal/room", []string{"peer/internal/advice", "peer/internal/image", "peer/internal/snapshots", "peer/internal/state", "peer/pullthrough", "peer/store", "tracker/client", "internal/..."}, "room gets a list of demands, and fetches nothing"},
	{"peer/internal/layers", []string{"peer/internal/image", "peer/store", "peer/transfer", "internal/..."}, "the layers of a model do not know why it is fetched"},
	{"peer/internal/unfinished", []string{"peer/internal/layers", "peer/store", "peer/transfer", "tracker/wire", "model", "internal/..."}, "unfinished work is neither made available nor pinned"},
	{"peer/internal/repair", []string{"peer/internal/image", "peer/internal/layers", "peer/internal/state", "peer/store", "peer/transfer", "internal/..."}, "checks get a list of owners and mounts, and decide neither access nor room"},
	{"peer/internal/imagevolume", []string{"peer/internal/image", "peer/internal/repair", "peer/internal/room", "peer/internal/snapshots", "peer/store", "peer/transfer", "internal/..."}, "containerd gets only what is checked and has room"},
	{"peer/internal/obstacles", []string{"peer/internal/repair", "peer/csi", "tracker/wire", "internal/..."}, "obstacles only describes what others have found"},
	{"peer/internal/engineimages", []string{"peer/internal/image", "peer/pullthrough", "peer/store", "peer/transfer", "tracker/wire", "model/ordinary", "internal/..."}, "container images reach containerd and the disk's limits through interfaces"},
	{"peer/internal/linkshare", nil, "the trial of the link is arithmetic"},
	{"peer/internal/metrics", []string{"peer/transfer", "tracker/wire", "internal/..."}, "metrics only read"},
	{"peer/internal/snapshots", []string{"model", "internal/..."}, "containerd's client knows neither the store nor the node"},
	{"peer/transfer", []string{"peer/store", "swarm", "tracker/client", "tracker/wire", "model", "internal/..."}, "transfer connects the store, the swarm and the tracker"},
	{"peer/pullthrough", []string{"peer/store", "peer/transfer", "internal/..."}, "pullthrough reads the store, and what transfer fetches"},
	{"peer/peertest", []string{"peer/store", "peer/store/...", "swarm", "tracker", "tracker/...", "model", "model/...", "internal/..."}, "peertest is for tests"},
	{"peer", []string{"peer/...", "swarm", "tracker/client", "tracker/wire", "model", "model/ordinary", "internal/..."}, "peer connects its parts, the swarm and the tracker's client"},

	{"controller", []string{"controller/...", "api/...", "internal/..."}, "it only connects the loops"},
	{"controller/finalizer", nil, "finalizers are written the same way for every kind of object"},
	{"controller/conditions", []string{"api", "api/..."}, "the hub and the members describe their objects in the same words"},
	{"controller/registries", []string{"controller/conditions", "controller/internal/...", "controller/sources", "api", "api/...", "model", "model/publish", "internal/..."}, "registries are used by packings and by the hub, and know neither"},
	{"controller/packing", []string{"controller/conditions", "controller/internal/...", "controller/podtoken", "controller/registries", "controller/sources", "api", "api/...", "model", "model/publish", "model/source", "model/source/modelhub", "model/source/remote", "internal/..."}, "a packing Job runs this without the hub"},
	{"controller/internal/devices", []string{"controller/internal/podview"}, "it only counts what Kubernetes publishes"},
	{"controller/scheduling", []string{"controller/internal/devices", "controller/internal/podevent", "controller/internal/podview", "api", "api/...", "tracker/client", "tracker/wire", "internal/..."}, "it learns from the member which nodes have a model"},
	{"controller/hub", []string{"controller/clusters", "controller/conditions", "controller/finalizer", "controller/internal/borders", "controller/internal/fewest", "controller/internal/lending", "controller/internal/record", "controller/internal/relay", "controller/internal/retained", "controller/packing", "controller/registries", "controller/sources", "api", "api/...", "model/source/remote", "internal/..."}, "the hub and the members meet in the API server only"},
	{"controller/member", []string{"controller/clusters", "controller/conditions", "controller/finalizer", "controller/internal/podevent", "controller/internal/podview", "controller/registries", "controller/scheduling", "api", "api/...", "tracker/client", "tracker/wire", "internal/..."}, "the hub and the members meet in the API server only"},
	{"controller/sources", []string{"controller/internal/...", "api", "api/...", "model", "model/publish", "model/source", "model/source/...", "internal/..."}, "it opens every kind of source that a ModelDistribution can name"},
	{"controller/internal/relay", []string{"model", "model/publish", "model/source/modelhub", "model/source/remote", "internal/..."}, "it passes the files of a model hub on"},
	{"controller/internal/nodefiles", []string{"tracker/client", "tracker/wire", "internal/..."}, "it asks the tracker and nodes, and knows nothing of packings"},
	{"controller/...", []string{"controller/...", "api", "api/...", "model", "model/publish", "tracker/client", "tracker/wire", "internal/..."}, "the controller writes intent: it sees api, model and the tracker's client"},

	{"charts/readme", nil, "it reads values.yaml and nothing else"},
	{"cmd/...", everything, "commands wire everything; nothing imports bench and test"},
	{"bench", anything, ""}, {"bench/...", anything, ""},
	{"test", anything, ""}, {"test/...", anything, ""},
}

var (
	everything = []string{
		"api", "api/...", "charts", "internal/...", "model", "model/...", "mirror", "mirror/...", "swarm",
		"tracker", "tracker/...", "peer", "peer/...", "controller", "controller/...", "cmd/...",
	}
	anything = append([]string{"bench/...", "test/..."}, everything...)
)

// libraries are the libraries that only some packages may import, because they are large or hard to use. The first
// prefix that matches counts.
var libraries = []struct {
	prefix    string
	importers []string
	why       string
}{
	{"github.com/anacrolix/", []string{"swarm"}, "only swarm speaks BitTorrent"},
	{"github.com/distribution/distribution/", []string{"internal/builtin/bucket", "internal/builtin/distributionapp", "internal/builtin/server", "internal/builtin/localregistry"}, "only the built-in registry, and that of demo and tests, run distribution"},
	{"github.com/aliyun/credentials-go/", []string{"internal/cloud/acr"}, "its chain of credentials has problems that internal/cloud/acr works around"},
	{"github.com/aliyun/aliyun-oss-go-sdk", []string{"model/source/oss"}, "only the source of OSS knows its SDK"},
	{"github.com/aws/aws-sdk-go/", []string{"internal/builtin/bucket"}, "version 1 is there only for distribution's S3 driver"},
	{"github.com/aws/", []string{"model/source/s3", "internal/cloud"}, "only the source of S3 signs as Amazon wants it, with the credentials of package cloud"},
	{"github.com/Azure/", []string{"internal/cloud"}, "the libraries of Azure and Google only get tokens"},
	{"cloud.google.com/", []string{"internal/cloud"}, "the libraries of Azure and Google only get tokens"},
	{"github.com/sigstore/", []string{"internal/signature"}, "one package decides what counts as signed"},
	{module + "/internal/signature/modelsig", everything, "it only reads a list of files, without Sigstore"},
	{module + "/internal/signature", []string{"peer", "peer/internal/...", "controller", "controller/...", "cmd/...", "internal/testkit/..."}, "it brings Sigstore along, and only nodes, the controller and commands check signatures"},
	{"github.com/hashicorp/memberlist", []string{"peer/gossip"}, "only gossip knows memberlist"},
	{"k8s.io/kubelet/pkg/apis/pluginregistration/", []string{"peer/csi"}, "only the CSI driver registers itself with the kubelet"},
	{"github.com/containerd/containerd/", []string{"peer/internal/snapshots"}, "only this package calls containerd"},
	{"k8s.io/cri-api/", []string{"peer/internal/snapshots"}, "only this package calls containerd"},
	{"github.com/container-storage-interface/", []string{"peer/csi", "internal/testkit/testbed/podvolume"}, "only peer/csi speaks CSI"},
	{module + "/internal/kube/", kubernetes, "it brings Kubernetes along, which only api, controller and cmd know"},
	{module + "/internal/testkit/", []string{"internal/testkit/...", "internal/registryserver", "peer/peertest"}, "stand-ins and helpers are for tests"},
	{"k8s.io/apimachinery/pkg/labels", append([]string{"internal/selection"}, kubernetes...), "selectors mean the same as in kubectl"},
	{"k8s.io/", kubernetes, "only api, controller and cmd know Kubernetes: nodes and mirrors do not call its API server"},
	{"sigs.k8s.io/controller-runtime", kubernetes, "only api, controller and cmd know Kubernetes: nodes and mirrors do not call its API server"},
}

var kubernetes = []string{"api", "api/...", "controller", "controller/...", "cmd/...", "internal/kube/..."}

// unrestricted are the packages that may import any library.
var unrestricted = []string{"bench", "bench/...", "test", "test/..."}

// judge checks whether the package importer may import the package imported. It returns what is wrong, or "" if the
// import is allowed. importer is a path in this module, such as peer/store. imported is a complete import path.
func judge(importer, imported string) string {
	for _, l := range libraries {
		if !strings.HasPrefix(imported, l.prefix) || matches(importer, unrestricted) {
			continue
		}
		if !matches(importer, l.importers) {
			return fmt.Sprintf("%s imports %s: %s", importer, imported, l.why)
		}
		break
	}
	if own, ok := strings.CutPrefix(imported, module+"/"); ok {
		return judgeOwn(importer, own)
	}
	return ""
}

// judgeOwn is judge for two packages of this module. Both are paths in the module.
func judgeOwn(importer, imported string) string {
	for _, r := range rules {
		if !matches(importer, []string{r.importer}) {
			continue
		}
		if matches(imported, r.imports) {
			return ""
		}
		return fmt.Sprintf("%s imports %s: %s (it may import %s)", importer, imported, r.why, strings.Join(r.imports, ", "))
	}
	return fmt.Sprintf("%s imports %s, and no rule has a row for %s: add one to the table of this test", importer, imported, importer)
}

func matches(path string, patterns []string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		if below, ok := strings.CutSuffix(pattern, "..."); ok {
			return strings.HasPrefix(path, below)
		}
		return path == pattern
	})
}

func TestImportsPointOneWay(t *testing.T) {
	watchTree(t, root)
	cmd := exec.CommandContext(t.Context(), "go", "list", "-deps=false", "-json=ImportPath,Imports", "./...")
	cmd.Dir = root
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("go list: %v\n%s", err, &stderr)
	}
	seen := 0
	for decoder := json.NewDecoder(strings.NewReader(string(out))); ; seen++ {
		var p struct {
			ImportPath string
			Imports    []string // of files that are not tests
		}
		if err := decoder.Decode(&p); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			t.Fatal(err)
		}
		from := strings.TrimPrefix(p.ImportPath, module+"/")
		for _, to := range p.Imports {
			if wrong := judge(from, to); wrong != "" {
				t.Error(wrong)
			}
		}
	}
	if seen < 5 {
		t.Errorf("go list found only %d packages: the test looks at the wrong place", seen)
	}
}

// watchTree lists every folder of the module, so that `go test` runs the test again when a package was added. It reuses
// a result unless a file or folder has changed that the test itself has opened, and `go list` is another process.
func watchTree(t *testing.T, root string) {
	t.Helper()
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.IsDir() || path == root {
			return err
		}
		if name := d.Name(); strings.HasPrefix(name, ".") || name == "bin" {
			return filepath.SkipDir
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestJudge(t *testing.T) {
	const torrent, registry, members = "github.com/anacrolix/torrent", "github.com/distribution/distribution/v3/registry/handlers", "github.com/hashicorp/memberlist"
	for _, tc := range []struct {
		importer, imported string // a path without a dot in its first element is in this module
		want               string // part of the message; "" means allowed
	}{
		{"model", "internal/registry", ""},
		{"model", "model/source", "nothing of the components"},
		{"model", "swarm", "nothing of the components"},
		{"api/v1alpha1", "model", "nothing of the components"},
		{"internal/registry", "model", "nothing of the components"},
		{"internal/registryserver", "internal/certs", ""},
		{"model/source", "model", ""},
		{"model/publish", "model/ordinary", ""},
		{"model/publish", "model/source", "by its own interface"},
		{"model/source/oss", "model/publish", "sources know the model"},
		{"controller/packing", "model/publish", ""},
		{"model/source/oss", "mirror", "sources know the model"},
		{"mirror", "peer/store", ""},
		{"mirror", "tracker/client", ""},
		{"mirror", "tracker", "the tracker's client"},
		{"mirror", "tracker/lease", "the tracker's client"},
		{"mirror", "peer", "the tracker's client"},
		{"mirror", "model/source", "the tracker's client"},
		{"tracker", "tracker/lease", ""},
		{"tracker", "swarm", "its own parts"},
		{"tracker/client", "tracker", "must not bring the tracker along"},
		{"swarm", "tracker/wire", ""},
		{"swarm", "tracker/client", "through its interfaces"},
		{"swarm", "peer/store", "through its interfaces"},
		{"peer/store", "peer/gossip", "not each other"},
		{"peer/endpoint", "peer/store", "declare interfaces"},
		{"peer", "peer/store", ""},
		{"peer/internal/access", "peer/internal/vouch", ""},
		{"peer/internal/access", "peer/internal/room", "saved verdicts only"},
		{"peer/internal/room", "peer/transfer", "fetches nothing"},
		{"peer/internal/gpu", "model", "no rule has a row"},
		{"peer", "mirror", "peer connects"},
		{"peer", "tracker", "peer connects"},
		{"controller/hub", "api/v1alpha1", ""},
		{"controller/hub", "controller/member", "API server only"},
		{"controller/member", "controller/hub", "API server only"},
		{"controller/fleet", "peer", "writes intent"},
		{"cmd/shoal", "model/source", ""},
		{"cmd/shoal", "controller/hub", ""},
		{"cmd/shoal", "bench", "nothing imports bench and test"},
		{"cmd/shoal", "test/cluster", "nothing imports bench and test"},
		{"bench", "mirror", ""},
		{"test", "bench/shape", ""},
		{"modelling", "model", "no rule has a row"},
		{"peer/gpu", "model", "no rule has a row"},

		{"swarm", torrent, ""},
		{"peer", torrent, "only swarm"},
		{"internal/builtin/server", registry, ""},
		{"internal/builtin/localregistry", registry, ""},
		{"peer/endpoint", registry, "run distribution"},
		{"model/source/oss", "github.com/aliyun/aliyun-oss-go-sdk/oss", ""},
		{"cmd/shoal", "github.com/aliyun/aliyun-oss-go-sdk/oss", "knows its SDK"},
		{"peer/gossip", members, ""},
		{"tracker", members, "only gossip"},
		{"controller/hub", "k8s.io/client-go/kubernetes", ""},
		{"cmd/shoal", "sigs.k8s.io/controller-runtime", ""},
		{"peer/csi", "k8s.io/mount-utils", "do not call its API server"},
		{"peer/csi", "k8s.io/kubelet/pkg/apis/pluginregistration/v1", ""},
		{"peer/csi", "k8s.io/kubelet/pkg/apis/deviceplugin/v1beta1", "do not call its API server"},
		{"peer", "github.com/container-storage-interface/spec/lib/go/csi", "only peer/csi"},
		{"mirror", "sigs.k8s.io/controller-runtime/pkg/client", "do not call its API server"},
		{"mirror", "sigs.k8s.io/yaml", ""},
		{"test", registry, ""},
		{"model", "net/http", ""},
	} {
		to := tc.imported
		if first, _, _ := strings.Cut(to, "/"); !strings.Contains(first, ".") && first != "net" {
			to = module + "/" + to
		}
		got := judge(tc.importer, to)
		if (tc.want == "") != (got == "") || !strings.Contains(got, tc.want) {
			t.Errorf("%s imports %s: judged %q, want %q", tc.importer, tc.imported, got, tc.want)
		}
	}
}
