package controlplane

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/testkit/modelhubtest"
	"github.com/shoal-project/shoal/internal/testkit/remedy"
	"github.com/shoal-project/shoal/internal/testkit/tier"
)

const repository = "../.."

// advisee returns the administrator of the server, who follows shoal doctor. The commands run in dir, which has a link
// to the charts. No Pod runs here, so the doctor always has further findings.
func (s *server) advisee(t *testing.T) (u *remedy.User, dir string) {
	t.Helper()
	c, dir := &commands{server: s, binary: shoalProgram(t)}, t.TempDir()
	charts, err := filepath.Abs(filepath.Join(repository, "charts"))
	succeed(t, err)
	succeed(t, os.Symlink(charts, filepath.Join(dir, "charts")))
	u = &remedy.User{T: t}
	u.Doctor = func(args ...string) []byte {
		out, stderr, _ := c.run(t, "", append([]string{"doctor", "--json"}, args...)...)
		if out == "" {
			return []byte(stderr)
		}
		return []byte(out)
	}
	u.Shell = func(line string) string {
		t.Helper()
		cmd := exec.CommandContext(within(t), "sh", "-ec", line)
		cmd.Dir, cmd.Env = dir, append(helmCommand(t, s.kubeconfig).Env, "PATH="+tools+":"+os.Getenv("PATH"))
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v\n%s", line, err, out)
		}
		return string(out)
	}
	u.Upgrade = func(flags ...string) {
		t.Helper()
		if out, err := s.tryUpgrade(t, flags...); err != nil {
			t.Fatalf("helm upgrade %q: %v\n%s", flags, err, out)
		}
	}
	return u, dir
}

func (s *server) tryUpgrade(t *testing.T, flags ...string) (string, error) {
	t.Helper()
	args := []string{"upgrade", "shoal", chart, "--namespace", shoalNS, "--reset-then-reuse-values", "--disable-openapi-validation"}
	return helm(t, s.kubeconfig, append(args, flags...)...)
}

// standInForRollouts gives the peers' DaemonSet the status of a finished rollout before each command of u.
func (s *server) standInForRollouts(t *testing.T, u *remedy.User) {
	shell := u.Shell
	u.Shell = func(line string) string {
		generation := s.get(t, "daemonset", "shoal-peer", "-n", shoalNS, "-o", "jsonpath={.metadata.generation}")
		s.kubectl(t, "patch", "daemonset", "shoal-peer", "-n", shoalNS, "--subresource=status",
			"--patch", "status: {observedGeneration: "+generation+"}")
		return shell(line)
	}
}

// controllerMay waits until the API server gives the controller a right, or refuses it.
func (s *server) controllerMay(t *testing.T, want, verb, resource, namespace string) {
	t.Helper()
	await(t, func() string {
		out, _ := s.try(t, "auth", "can-i", verb, resource, "-n", namespace, "--as=system:serviceaccount:"+shoalNS+":shoal-controller")
		if !slices.Contains(strings.Fields(out), want) {
			return fmt.Sprintf("may the controller %s %s in %s? %s", verb, resource, namespace, out)
		}
		return ""
	})
}

// TestRemediesForReadme: all advice about rights that the README's installation gets can be followed. Annotated Pods
// can then still have models, also with a Secret.
func TestRemediesForReadme(t *testing.T) {
	t.Parallel()
	s := newBareServer(t)
	u, _ := s.advisee(t)
	u.Shell(strings.Replace(remedy.ReadmeInstallation(t, repository, "charts/shoal"), " --wait", "", 1)) // no Pod would start
	s.awaitCRDs(t)
	s.standInForRollouts(t, u)
	if u.FollowOptional() == 0 {
		t.Error("there is no advice: the test shows nothing")
	}
	u.Await("prefer the nodes that have their model, by admission policies")
	s.kubectl(t, "create", "namespace", "new")
	s.controllerMay(t, "yes", "get", "secrets", "new")
	s.controllerMay(t, "yes", "create", "modeldistributions", "new")
	s.shows(t, "standby.shoal.dev", "mutatingwebhookconfiguration", "shoal-steering", "-o", "jsonpath={.webhooks[*].name}")
}

// TestRemediesForSecrets: the hub keeps the rights that its models need. The only Secret of one namespace is that for an
// engine's image, and its registry needs the role for ACR.
func TestRemediesForSecrets(t *testing.T) {
	r := newIdleRegion(t)
	s := r.server
	u, _ := s.advisee(t)
	hubs := modelhubtest.Start(modelhubtest.Config{})
	t.Cleanup(hubs.Close)
	files := modelFiles(1, 1<<10)
	hubs.Commit("Acme/Open", files)
	r.put(folder, files)
	s.kubectl(t, "create", "namespace", "engines")
	s.kubectl(t, "create", "secret", "docker-registry", "engine", "-n", "engines",
		"--docker-server=private.test", "--docker-username=u", "--docker-password=p")
	s.create(t, theSample(t, "private", func(md *v1alpha1.ModelDistribution) {
		md.Spec.Targets.Registries = md.Spec.Targets.Registries[:1]
	}))
	s.apply(t, theSample(t, "open", func(md *v1alpha1.ModelDistribution) {
		md.Namespace, md.Spec.Targets.Registries = "engines", md.Spec.Targets.Registries[1:]
		md.Spec.ModelSource = v1alpha1.ModelSource{
			HuggingFace: &v1alpha1.HuggingFaceSource{Model: "Acme/Open", Endpoint: v1alpha1.Endpoint(hubs.HuggingFace)},
		}
		md.Spec.Targets.Clusters.PreloadConfig = &v1alpha1.PreloadConfig{
			Images: []v1alpha1.ContainerImage{"private.test/engine:1"}, ImagePullSecret: "engine",
		}
	}))

	u.Upgrade(noAnnotations, "--set=hub.roles.acrNamespaces={*}")
	u.Follow("hub.clusterWide=false and hub.secretNamespaces=")
	u.Follow("set hub.roles.acrNamespaces=")
	s.controllerMay(t, "no", "get", "secrets", "kube-public")

	args := s.get(t, "deployment", "shoal-controller", "-n", shoalNS, "-o", "jsonpath={.spec.template.spec.containers[0].args[*]}")
	roles := slices.DeleteFunc(strings.Fields(args), func(arg string) bool { return !strings.Contains(arg, "role-") })
	controller := r.start(append(roles, "--tracker", r.trackerURL, "--plaintext")...)
	s.until(t, "private", "Synced", isTrue(v1alpha1.ConditionSynced))
	await(t, func() string {
		set, err := r.tracker.Desired(within(t), "", "", 0)
		for _, m := range set.Models {
			if m.ImageLogins["private.test/engine:1"].Password == "p" && m.Login != nil && m.Login.ACRInstance != "" {
				return ""
			}
		}
		return fmt.Sprintf("mirrors lack a login for the engine or for the model: %+v, %v", set.Models, err)
	})
	u.AwaitNo("peer.containerd.enabled=false") // the engine's image needs containerd

	if tier.IsLong() { // a list that becomes empty must not mean all namespaces
		s.kubectl(t, "delete", "mdist", "--all", "--all-namespaces")
		controller.end(syscall.SIGTERM)
		u.Follow("hub.clusterWide=false and hub.secretNamespaces=")
		s.controllerMay(t, "no", "get", "secrets", "default")
	}
}

// TestRemediesForRights has the advice about the other rights. The hub then packs a model, and the claim gets a volume.
func TestRemediesForRights(t *testing.T) {
	tier.Long(t)
	r := newIdleRegion(t)
	s := r.server
	u, _ := s.advisee(t)
	u.Upgrade("--set=hub.packer=job,steering.webhook=true,byName.namespaces={default}")
	s.standInForRollouts(t, u)
	u.Follow("set hub.packer=inprocess")
	u.Follow("set registry.uploadGroups=")
	u.Follow("with steering.webhook=false")
	u.Follow("set steering.placeholders=false")
	u.Follow("peer.containerd.restore=true")
	r.gone(t, "rolebinding", "shoal-upload", "-n", shoalNS)
	s.controllerMay(t, "no", "create", "jobs", "default")
	r.deliversModel(t)
}

// deliversModel starts a controller with the rights that the chart gives it, and waits for the claim of a new model.
func (r *region) deliversModel(t *testing.T) {
	t.Helper()
	r.startController()
	r.put(folder, modelFiles(1, 1<<10))
	r.server.create(t, theSample(t, "one"))
	r.server.until(t, "one", "Synced", isTrue(v1alpha1.ConditionSynced))
	r.bound(t, "default", "one")
}

// TestRemediesForFluid: Shoal was installed before Fluid, and a model needs it for a while.
func TestRemediesForFluid(t *testing.T) {
	tier.Long(t)
	r := newIdleRegion(t)
	s := r.server
	u, _ := s.advisee(t)
	r.deliversModel(t)
	s.defineFluid(t)
	volume := func(kind string) {
		s.kubectl(t, "patch", "mdist", "one", "--type=merge", "--patch", "spec: {targets: {clusters: {volume: "+kind+"}}}")
	}
	volume("Fluid")
	u.Await("set spec.targets.clusters.volume to CSI")
	volume("CSI")
	u.AwaitNo("set spec.targets.clusters.volume to CSI")

	u.Follow("with fluid.enabled=true")
	s.controllerMay(t, "yes", "create", "datasets.data.fluid.io", "default")
	u.Follow("set fluid.enabled=false")
	s.controllerMay(t, "no", "create", "datasets.data.fluid.io", "default")
	r.bound(t, "default", "one")
}
