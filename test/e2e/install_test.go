package e2e

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"k8s.io/client-go/kubernetes"

	"github.com/shoal-project/shoal/test/cluster"
)

// shoalNS is the namespace into which the README installs Shoal.
const shoalNS = "shoal-system"

// root is the repository.
const root = "../.."

// installation is a cluster with Shoal, installed with the chart as users do it.
type installation struct {
	t       testing.TB
	cluster *cluster.Cluster
	client  kubernetes.Interface
	home    string // of helm and kubectl
	// programs are folders whose helm and kubectl replace those of make tools.
	programs []string
	// env has further variables for commands.
	env []string
}

func newInstallation(t testing.TB, c *cluster.Cluster, client kubernetes.Interface) *installation {
	t.Helper()
	makeOnce(t, "build") // commands name bin/shoal, as in the docs
	return &installation{t: t, cluster: c, client: client, home: t.TempDir()}
}

// command returns a command that runs in the repository, as a user of the cluster.
func (i *installation) command(ctx context.Context, argv ...string) *exec.Cmd {
	abs, err := filepath.Abs(tools)
	if err != nil {
		i.t.Fatal(err)
	}
	folders := append(slices.Clone(i.programs), abs)
	for _, folder := range folders {
		if name := filepath.Join(folder, argv[0]); exists(name) { // PATH below is for what it runs
			argv[0] = name
			break
		}
	}
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Dir = root
	cmd.Env = append(os.Environ(), "PATH="+strings.Join(folders, ":")+":"+os.Getenv("PATH"), "KUBECONFIG="+i.cluster.Kubeconfig(cluster.Admin),
		"HELM_CACHE_HOME="+i.home, "HELM_CONFIG_HOME="+i.home, "HELM_DATA_HOME="+i.home, "KUBECACHEDIR="+i.home)
	if name := filepath.Base(argv[0]); name == "kubectl" || name == "helm" {
		cmd.Env = append(cmd.Env, "GOMAXPROCS=1", "GOGC=400") // a short run takes less CPU time
	}
	cmd.Env = append(cmd.Env, i.env...)
	return cmd
}

func exists(name string) bool {
	_, err := os.Stat(name)
	return err == nil
}

// run runs a command and returns its output. The test fails if the command fails.
func (i *installation) run(argv ...string) string {
	i.t.Helper()
	ctx, cancel := context.WithTimeout(i.t.Context(), 10*time.Minute) // longer than the commands' own timeouts
	defer cancel()
	out, err := i.command(ctx, argv...).CombinedOutput()
	if err != nil {
		i.t.Fatalf("%v: %v\n%s\n%s", argv, err, out, i.state())
	}
	return string(out)
}

// state returns what helps to find out why something does not become ready.
func (i *installation) state() string {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	var text bytes.Buffer
	for _, args := range [][]string{
		{"get", "pods,nodes", "--all-namespaces", "--output=wide"},
		{"--namespace", shoalNS, "get", "daemonsets", "--output=custom-columns=NAME:.metadata.name,GENERATION:.metadata.generation,STATUS:.status"},
		{"--namespace", shoalNS, "get", "events", "--sort-by=.lastTimestamp"},
		{"--namespace", shoalNS, "logs", "--selector=app.kubernetes.io/part-of=shoal", "--prefix", "--tail=15", "--ignore-errors"},
		{"get", "modeldistributions,modelreplicas", "--all-namespaces", "--output=yaml"},
	} {
		out, _ := i.command(ctx, append([]string{"kubectl"}, args...)...).CombinedOutput() // whatever there is
		fmt.Fprintf(&text, "kubectl %s\n%s\n", strings.Join(args, " "), out)
	}
	return text.String()
}

// applyByName follows the manual's installation from a checkout. readmeLines leaves it out.
const applyByName = "kubectl apply --filename examples/by-name.yaml"

// readmeLines returns the commands of that installation: those that build Shoal, and the three that
// bring a model into a Pod.
func readmeLines(t *testing.T) (build []string, install, distribute, pod string) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root, "docs/install.md"))
	if err != nil {
		t.Fatal(err)
	}
	found := regexp.MustCompile("(?s)\n### Without a registry\n.*?```sh\n(.*?)\n```.*?```sh\n([^\n]+)\n" +
		regexp.QuoteMeta(applyByName) + "\n```.*?```sh\n([^\n]+)\n([^\n]+)\n```").FindStringSubmatch(string(text))
	if found == nil {
		t.Fatal("the section Without a registry of docs/install.md lacks the commands that build Shoal, or the three others")
	}
	return strings.Split(found[1], "\n"), found[2], found[3], found[4]
}

// follow runs commands of the manual, each on the machine that it says.
func (i *installation) follow(lines []string) {
	i.t.Helper()
	for _, line := range lines {
		if targets, ok := strings.CutPrefix(line, "make "); ok {
			targets, _, _ = strings.Cut(targets, "#")
			makeOnce(i.t, strings.Fields(targets)...)
			continue
		}
		began := time.Now()
		if !strings.Contains(line, "# on every node") {
			i.t.Logf("$ %s\n%s(%.1f s)", line, i.run("/bin/sh", "-ec", line), time.Since(began).Seconds())
			continue
		}
		here, err := filepath.Abs(root)
		if err != nil {
			i.t.Fatal(err)
		}
		for _, n := range i.cluster.Nodes {
			i.run(n.Inside("/bin/sh", "-ec", "cd '"+here+"'\n"+line)...)
		}
	}
}

// snapshot returns what Shoal might change on a node: the mounts, and all files except the data of containerd and the
// kubelet.
func snapshot(t *testing.T, n *cluster.Node) string {
	t.Helper()
	out, err := n.Run(within(t), "/bin/sh", "-c", `
find /etc/containerd -type f -exec sha256sum {} + | sort
find /etc/containerd /var/lib -maxdepth 1 | grep -v /var/lib/cni | sort # the network plugin makes that for the first Pod
grep -v -e /kubelet/ -e /run/ /proc/self/mountinfo | cut -d' ' -f4-5 | sort`)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// TestInstall installs Shoal as the README says, and delivers the model of the example to the nodes. It upgrades Shoal
// during a transfer, and then uninstalls it.
func TestInstall(t *testing.T) {
	if !full { // beside other tests, the transfer may end before the upgrade
		overlapFirst(t)
	}
	w := newWorld(t)
	s := newSample(t, 16<<20, nil)
	c, client := addCluster(t, w, "one", 2)
	i := newInstallation(t, c, client)
	before := map[string]string{}
	for _, n := range c.Nodes {
		i.run("kubectl", "label", "node", n.Name, "nodegroup=dev")
		before[n.Name] = snapshot(t, n)
	}

	build, install, _, _ := readmeLines(t)
	i.follow(append(build, install, "kubectl apply --filename examples/modeldistribution.yaml"))

	// The services of the example are simulated, because this machine is not in Alibaba Cloud. The mirror reads slowly,
	// so that there is time for an upgrade.
	s.secrets(i)
	i.upgrade(map[string]any{
		"cluster": map[string]any{"region": "cn-hangzhou"},
		"hub":     map[string]any{"reach": s.reach, "packer": "job"},
		"mirror":  map[string]any{"upstreams": []any{map[string]any{"name": hangzhouHost, "address": s.reach[hangzhouHost], "secret": "pull", "rate": "4MiB"}}},
	})
	i.run("kubectl", "wait", "--for=condition=Packaged", "modeldistribution/"+sampleName, "--timeout=3m") // Synced may wait for the download
	var first map[string]int64
	err := until(within(t), func(context.Context) error {
		if first = i.received(sampleName); len(first) < 2 || first[c.Nodes[0].Name] < s.size()/3 || first[c.Nodes[1].Name] < s.size()/3 {
			return fmt.Errorf("the nodes have little of the model yet: %v", first)
		}
		return nil
	})
	if err != nil {
		t.Fatalf("%v\n%s", err, i.state())
	}
	i.upgrade(map[string]any{"image": map[string]any{"pullPolicy": "Never"}}) // each Pod is replaced
	for _, condition := range []string{"Ready", "Preloaded"} {
		i.run("kubectl", "wait", "--for=condition="+condition, "modeldistribution/"+sampleName, "--timeout=3m")
	}
	t.Logf("%s", i.run("kubectl", "get", "modeldistributions,modelreplicas,persistentvolumeclaims"))
	i.holds(s, sampleName)
	for node, again := range i.received(sampleName) {
		copies := float64(first[node]+again) / float64(s.size())
		t.Logf("%s received %.2f copies, %.2f of them before the upgrade", node, copies, float64(first[node])/float64(s.size()))
		if copies > 1.1 {
			t.Errorf("%s fetched again what it had", node)
		}
	}

	importReader(t, c.Nodes[0])
	s.reads(t, client, reader("claims", c.Nodes[0].Name, claim(sampleName)))
	s.needsLogin(t, client, c.Nodes[0])
	i.run("kubectl", "delete", "pods", "--all")

	t.Logf("$ helm uninstall shoal\n%s", i.run("helm", "uninstall", "shoal", "--namespace", shoalNS, "--wait"))
	for _, n := range c.Nodes {
		ctx, cancel := context.WithTimeout(t.Context(), 45*time.Second)
		defer cancel()
		err := until(ctx, func(context.Context) error {
			if after := snapshot(t, n); after != before[n.Name] {
				return errors.New("the node is not what it was:\n" + difference(before[n.Name], after))
			}
			return nil
		})
		if err != nil {
			t.Error(err)
		}
	}
}

// prepare creates Shoal's namespace, imports its image on the nodes, and gives them the label that the example selects.
func (i *installation) prepare() {
	i.t.Helper()
	i.importShoal()
	i.run("kubectl", "create", "namespace", shoalNS)
	for _, n := range i.cluster.Nodes {
		i.run("kubectl", "label", "node", n.Name, "nodegroup=dev")
	}
}

// importShoal imports Shoal's image on the nodes.
func (i *installation) importShoal() {
	i.t.Helper()
	makeOnce(i.t, "image")
	image, err := filepath.Abs(filepath.Join(root, "bin/shoal-image.tar"))
	if err != nil {
		i.t.Fatal(err)
	}
	for _, n := range i.cluster.Nodes {
		if err := n.Import(within(i.t), image); err != nil {
			i.t.Fatal(err)
		}
	}
}

// received returns how many bytes of a model each node's peer has received since it was started.
func (i *installation) received(model string) map[string]int64 {
	i.t.Helper()
	all, err := i.tryReceived(model)
	if err != nil {
		i.t.Fatalf("%v\n%s", err, i.state())
	}
	return all
}

// tryReceived is like received, but returns an error if the tracker or the controller is down.
func (i *installation) tryReceived(model string) (map[string]int64, error) {
	out, err := i.command(within(i.t), "kubectl", "--namespace", shoalNS, "exec", "deployment/shoal-controller", "--", "/shoal", "desired", "--json",
		"--tracker=https://shoal-tracker."+shoalNS+".svc:7070", "--certs=/var/run/shoal/certs").CombinedOutput()
	if err != nil {
		return nil, fmt.Errorf("%w: %s", err, out)
	}
	var region struct {
		Nodes []struct {
			Node   string
			Models []struct {
				Name                     string
				RegistryBytes, PeerBytes int64
			}
		}
	}
	if err := json.Unmarshal(out, &region); err != nil {
		return nil, fmt.Errorf("%w: %s", err, out)
	}
	all := map[string]int64{}
	for _, n := range region.Nodes {
		for _, m := range n.Models {
			if m.Name == "default."+model {
				all[n.Node] = m.RegistryBytes + m.PeerBytes
			}
		}
	}
	return all, nil
}

// room is a value of the chart for machines with full disks, such as those that run tests.
// It also lets all namespaces use the role for ACR, which the example needs.
const room = "--set=peer.keepFree=1GiB,hub.roles.acrNamespaces={*}"

// install installs Shoal with some values. It waits until the Pods are ready.
func (i *installation) install(values map[string]any) {
	i.t.Helper()
	i.run("helm", "install", "shoal", "charts/shoal", "--namespace", shoalNS, "--create-namespace", room, "--values", i.file(values), "--wait", "--timeout=5m")
}

// upgrade changes some values. It waits until the Pods run with them.
func (i *installation) upgrade(values map[string]any) {
	i.t.Helper()
	i.run("helm", "upgrade", "shoal", "charts/shoal", "--namespace", shoalNS, "--reset-then-reuse-values", room, "--values", i.file(values), "--wait", "--timeout=5m")
}

// file writes an object to a file as JSON, which is also YAML.
func (i *installation) file(object any) string {
	i.t.Helper()
	raw, err := json.Marshal(object)
	if err != nil {
		i.t.Fatal(err)
	}
	name := filepath.Join(i.t.TempDir(), "object.json")
	if err := os.WriteFile(name, raw, 0o600); err != nil {
		i.t.Fatal(err)
	}
	return name
}

// apply gives kubectl objects in YAML.
func (i *installation) apply(objects string) {
	i.t.Helper()
	name := filepath.Join(i.t.TempDir(), "objects.yaml")
	// Without the first line, kubectl 1.25 takes YAML that begins with a brace for JSON.
	if err := os.WriteFile(name, []byte("---\n"+objects), 0o600); err != nil {
		i.t.Fatal(err)
	}
	i.run("kubectl", "apply", "--filename", name)
}

// holds checks every file of a model on every node.
func (i *installation) holds(s *sample, model string) {
	i.t.Helper()
	for _, n := range i.cluster.Nodes {
		i.holdsOn(n, s, model)
	}
}

// holdsOn checks every file of a model on one node.
func (i *installation) holdsOn(n *cluster.Node, s *sample, model string) {
	i.t.Helper()
	for name, content := range s.files {
		got, err := n.Run(within(i.t), "sha256sum", "/var/lib/shoal/models/by-name/default."+model+"/"+name)
		if want := fmt.Sprintf("%x", sha256.Sum256(content)); err != nil || !strings.HasPrefix(got, want) {
			i.t.Errorf("%s on %s: %s, %v", name, n.Name, got, err)
		}
	}
}

// difference returns the lines that only one of two texts has.
func difference(before, after string) string {
	var out strings.Builder
	for _, side := range []struct{ mark, text, other string }{{"-", before, after}, {"+", after, before}} {
		for line := range strings.Lines(side.text) {
			if !strings.Contains("\n"+side.other+"\n", "\n"+strings.TrimSpace(line)+"\n") {
				out.WriteString(side.mark + line)
			}
		}
	}
	return out.String()
}
