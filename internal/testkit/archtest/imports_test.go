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
	{"api/...", []string{"api/..."}, "other programs import api, so it brings nothing else along"},
	{"charts", nil, "the chart is data"},
	{"charts/readme", nil, "it reads values.yaml and nothing else"},

	{"internal/model", []string{"internal/model/...", "internal/oci/digests", "internal/stream"}, "the image format imports no client"},
	{"internal/model/ordinary", []string{"internal/model", "internal/model/draft", "internal/disk/hugepage", "internal/oci/digests", "internal/stream"}, "the image format imports no client"},
	{"internal/model/publish", []string{"internal/model", "internal/model/...", "internal/oci/...", "internal/disk", "internal/disk/...", "internal/concurrent", "internal/retry", "internal/source/modelhub/clientcache", "internal/stream", "internal/text/...", "internal/traffic/..."}, "what moves images calls sources by its own interface"},
	{"internal/source/modelhub/clientcache", nil, "the layout of a client's cache is only names"},
	{"internal/kube/nodeview", []string{"api/...", "tracker/client", "tracker/wire", "internal/..."}, "the controller serves it and commands read it, so it cannot be internal to either"},
	{"internal/kube/...", []string{"api/...", "internal/..."}, "the controller and commands read objects in the same way"},
	{"internal/testkit/testbed/regiontest", []string{"tracker/client", "tracker/wire", "internal/..."}, "it runs the components as processes, and calls the tracker like a controller"},
	{"internal/testkit/testbed/podvolume", []string{"peer/csi", "internal/..."}, "it calls the CSI driver like a kubelet"},
	{"internal/...", []string{"internal/..."}, "what components share imports nothing of the components"},

	{"mirror", []string{"mirror/...", "tracker/client", "tracker/wire", "internal/..."}, "the mirror sees its parts and the tracker's client"},
	{"mirror/...", []string{"mirror/...", "tracker/client", "tracker/wire", "internal/..."}, "the mirror sees its parts and the tracker's client"},

	{"tracker/wire", []string{"internal/..."}, "messages are data that every component imports"},
	{"tracker/internal/delta", []string{"tracker/wire"}, "changes are data that the tracker and its client share"},
	{"tracker/client", []string{"tracker/internal/delta", "tracker/wire", "internal/..."}, "the tracker's client is what others import: it must not bring the tracker along"},
	{"tracker/lease", []string{"tracker/wire", "internal/..."}, "leases are a plain data structure"},
	{"tracker", []string{"tracker/...", "internal/..."}, "the tracker sees its own parts"},

	{"peer/swarm", []string{"tracker/wire", "internal/..."}, "the swarm sees messages; leases and storage come through its interfaces"},
	{"peer/gossip", []string{"internal/..."}, "the parts of a node do not see each other: peer connects them"},
	{"peer/yield", []string{"internal/..."}, "the parts of a node do not see each other: peer connects them"},
	{"peer/memory", []string{"internal/..."}, "the parts of a node do not see each other: peer connects them"},
	{"peer/endpoint", []string{"internal/..."}, "endpoint and csi declare interfaces for what they need of a node"},
	{"peer/csi", []string{"internal/..."}, "endpoint and csi declare interfaces for what they need of a node"},
	{"peer/transfer", []string{"peer/swarm", "tracker/client", "tracker/wire", "internal/..."}, "transfer connects the store, the swarm and the tracker"},
	{"peer/internal/image", []string{"peer/transfer", "internal/..."}, "an image describes itself to the store, and knows no other part"},
	{"peer/internal/state", []string{"peer/internal/image", "tracker/wire", "internal/..."}, "saved state is data: it asks nobody"},
	{"peer/internal/datadir", []string{"peer/internal/state", "peer/csi", "tracker/wire", "internal/..."}, "folders are claimed and removed without a running peer"},
	{"peer/internal/vouch", []string{"peer/internal/image", "peer/internal/state", "tracker/wire", "internal/..."}, "neighbours hand on what is saved, and ask no registry"},
	{"peer/internal/permission", []string{"peer/internal/image", "peer/internal/state", "peer/internal/vouch", "peer/transfer", "internal/..."}, "whether a node may have an image depends on registries, signatures, neighbours and saved verdicts only"},
	{"peer/internal/room", []string{"peer/internal/containerd/pullthrough", "peer/internal/containerd/snapshots", "peer/internal/image", "peer/internal/nodereport", "peer/internal/state", "tracker/client", "internal/..."}, "room gets a list of demands, and fetches nothing"},
	{"peer/internal/layers", []string{"peer/internal/image", "peer/transfer", "tracker/wire", "internal/..."}, "the layers of a model do not know why it is fetched"},
	{"peer/internal/repair", []string{"peer/internal/image", "peer/internal/layers", "peer/internal/state", "peer/transfer", "internal/..."}, "checks get a list of owners and mounts, and decide neither access nor room"},
	{"peer/internal/nodereport", []string{"peer/csi", "peer/internal/repair", "peer/swarm", "peer/transfer", "tracker/wire", "internal/..."}, "it only describes what others have found"},
	{"peer/internal/containerd/snapshots", []string{"internal/..."}, "containerd's client knows nothing of the node"},
	{"peer/internal/containerd/...", []string{"peer/internal/containerd/...", "peer/internal/image", "peer/internal/repair", "peer/internal/room", "peer/transfer", "tracker/wire", "internal/..."}, "containerd gets only what is checked and has room"},
	{"peer/peertest", []string{"peer/swarm", "tracker", "tracker/...", "internal/..."}, "peertest is for tests"},
	{"peer", []string{"peer/...", "tracker/client", "tracker/wire", "internal/..."}, "peer connects its parts and the tracker's client"},

	{"controller", []string{"controller/...", "api/...", "internal/..."}, "it only connects the loops"},
	{"controller/conditions", []string{"api/...", "internal/..."}, "the hub and the members describe their objects in the same words"},
	{"controller/diagnosis", []string{"controller/conditions", "api/...", "internal/..."}, "it reads only the object"},
	{"controller/registries", []string{"controller/conditions", "controller/internal/...", "controller/record", "controller/sources", "api/...", "internal/..."}, "registries are used by packings and by the hub, and know neither"},
	{"controller/packing", []string{"controller/conditions", "controller/internal/...", "controller/record", "controller/registries", "controller/sources", "api/...", "internal/..."}, "a packing Job runs this without the hub"},
	{"controller/internal/devices", []string{"controller/internal/podview"}, "it only counts what Kubernetes publishes"},
	{"controller/scheduling", []string{"controller/conditions", "controller/internal/devices", "controller/internal/podview", "api/...", "tracker/client", "tracker/wire", "internal/..."}, "it learns from the member which nodes have a model"},
	{"controller/hub", []string{"controller/clusters", "controller/conditions", "controller/internal/lending", "controller/internal/relay", "controller/packing", "controller/record", "controller/registries", "controller/sources", "api/...", "internal/..."}, "the hub and the members meet in the API server only"},
	{"controller/member", []string{"controller/clusters", "controller/conditions", "controller/internal/podview", "controller/registries", "controller/scheduling", "api/...", "tracker/client", "tracker/wire", "internal/..."}, "the hub and the members meet in the API server only"},
	{"controller/sources", []string{"controller/internal/...", "api/...", "internal/..."}, "it opens every kind of source that a ModelDistribution can name"},
	{"controller/internal/relay", []string{"internal/..."}, "it passes the files of a model hub on"},
	{"controller/internal/nodefiles", []string{"tracker/client", "tracker/wire", "internal/..."}, "it asks the tracker and nodes, and knows nothing of packings"},
	{"controller/...", []string{"controller/...", "api/...", "tracker/client", "tracker/wire", "internal/..."}, "the controller writes intent: it sees api and the tracker's client"},

	{"cmd/...", everything, "commands wire everything; nothing imports bench and test"},
	{"bench", anything, ""}, {"bench/...", anything, ""},
	{"test", anything, ""}, {"test/...", anything, ""},
}

var (
	everything = []string{
		"api/...", "charts", "internal/...", "mirror", "mirror/...", "tracker", "tracker/...",
		"peer", "peer/...", "controller", "controller/...", "cmd/...",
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
	{"github.com/anacrolix/", []string{"peer/swarm"}, "only swarm speaks BitTorrent"},
	{"github.com/distribution/distribution/", []string{"internal/builtin/bucketstore", "internal/builtin/distributionapp", "internal/builtin/server"}, "only the built-in registry, and that of demo and tests, run distribution"},
	{"github.com/aliyun/credentials-go/", []string{"internal/cloud/acr"}, "its chain of credentials has problems that internal/cloud/acr works around"},
	{"github.com/aliyun/aliyun-oss-go-sdk", []string{"internal/source/oss"}, "only the source of OSS knows its SDK"},
	{"github.com/aws/aws-sdk-go/", []string{"internal/builtin/bucketstore"}, "version 1 is there only for distribution's S3 driver"},
	{"github.com/aws/", []string{"internal/source/s3", "internal/cloud"}, "only the source of S3 signs as Amazon wants it, with the credentials of package cloud"},
	{"github.com/Azure/", []string{"internal/cloud"}, "the libraries of Azure and Google only get tokens"},
	{"cloud.google.com/", []string{"internal/cloud"}, "the libraries of Azure and Google only get tokens"},
	{"github.com/sigstore/", []string{"internal/oci/signature"}, "one package decides what counts as signed"},
	{module + "/internal/oci/signature/modelsig", everything, "it only reads a list of files, without Sigstore"},
	{module + "/internal/oci/signature", []string{"peer", "peer/internal/...", "controller", "controller/...", "cmd/...", "internal/testkit/..."}, "it brings Sigstore along, and only nodes, the controller and commands check signatures"},
	{"github.com/hashicorp/memberlist", []string{"peer/gossip"}, "only gossip knows memberlist"},
	{"k8s.io/kubelet/pkg/apis/pluginregistration/", []string{"peer/csi"}, "only the CSI driver registers itself with the kubelet"},
	{"github.com/containerd/containerd/", []string{"peer/internal/containerd/snapshots"}, "only this package calls containerd"},
	{"k8s.io/cri-api/", []string{"peer/internal/containerd/snapshots"}, "only this package calls containerd"},
	{"github.com/container-storage-interface/", []string{"peer/csi", "internal/testkit/testbed/podvolume"}, "only peer/csi speaks CSI"},
	{module + "/internal/kube", kubernetes, "it brings Kubernetes along, which only api, controller and cmd know"},
	{module + "/internal/testkit/", []string{"internal/testkit/...", "peer/peertest"}, "stand-ins and helpers are for tests"},
	{"k8s.io/apimachinery/pkg/labels", append([]string{"internal/selection"}, kubernetes...), "selectors mean the same as in kubectl"},
	{"k8s.io/", kubernetes, "only api, controller and cmd know Kubernetes: nodes and mirrors do not call its API server"},
	{"sigs.k8s.io/controller-runtime", kubernetes, "only api, controller and cmd know Kubernetes: nodes and mirrors do not call its API server"},
}

var kubernetes = []string{"api", "api/...", "controller", "controller/...", "cmd/...", "internal/kube", "internal/kube/...", "internal/testkit/gitopstest"}

// unrestricted are the packages that may import any library.
var unrestricted = []string{"bench", "bench/...", "test", "test/..."}

// judge checks whether the package importer may import the package imported. It returns what is wrong, or "" if the
// import is allowed. importer is a path in this module, such as peer/swarm. imported is a complete import path.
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
		{"internal/model", "internal/oci/digests", ""},
		{"internal/model", "internal/oci/registry", "imports no client"},
		{"internal/store", "peer/swarm", "nothing of the components"},
		{"api/v1alpha1", "internal/model", "brings nothing else along"},
		{"internal/source", "internal/model", ""},
		{"internal/model/publish", "internal/model/ordinary", ""},
		{"internal/model/publish", "internal/source", "by its own interface"},
		{"controller/packing", "internal/model/publish", ""},
		{"mirror", "internal/store", ""},
		{"mirror", "tracker/client", ""},
		{"mirror", "tracker", "the tracker's client"},
		{"mirror", "tracker/lease", "the tracker's client"},
		{"mirror", "peer", "the tracker's client"},
		{"mirror/internal/fill", "peer/swarm", "the tracker's client"},
		{"tracker", "tracker/lease", ""},
		{"tracker", "peer/swarm", "its own parts"},
		{"tracker/client", "tracker", "must not bring the tracker along"},
		{"peer/swarm", "tracker/wire", ""},
		{"peer/swarm", "tracker/client", "through its interfaces"},
		{"peer/memory", "peer/gossip", "not see each other"},
		{"peer/endpoint", "peer/transfer", "declare interfaces"},
		{"peer", "peer/transfer", ""},
		{"peer/internal/permission", "peer/internal/vouch", ""},
		{"peer/internal/permission", "peer/internal/room", "saved verdicts only"},
		{"peer/internal/room", "peer/transfer", "fetches nothing"},
		{"peer/internal/gpu", "internal/model", "no rule has a row"},
		{"peer", "mirror", "peer connects"},
		{"peer", "tracker", "peer connects"},
		{"controller/hub", "api/v1alpha1", ""},
		{"controller/hub", "controller/member", "API server only"},
		{"controller/member", "controller/hub", "API server only"},
		{"controller/clusters", "peer", "writes intent"},
		{"cmd/shoal", "internal/source", ""},
		{"cmd/shoal", "controller/hub", ""},
		{"cmd/shoal", "bench", "nothing imports bench and test"},
		{"cmd/shoal", "test/cluster", "nothing imports bench and test"},
		{"bench", "mirror", ""},
		{"test", "bench/shape", ""},
		{"modelling", "internal/model", "no rule has a row"},
		{"peer/gpu", "internal/model", "no rule has a row"},

		{"peer/swarm", torrent, ""},
		{"peer", torrent, "only swarm"},
		{"internal/builtin/server", registry, ""},
		{"internal/builtin/distributionapp", registry, ""},
		{"peer/endpoint", registry, "run distribution"},
		{"internal/source/oss", "github.com/aliyun/aliyun-oss-go-sdk/oss", ""},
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
		{"internal/model", "net/http", ""},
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
