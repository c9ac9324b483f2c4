package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/shoal-project/shoal/test/cluster"
)

var veleroFolder = os.Getenv("SHOAL_VELERO")

// veleroServer is Velero's real server. It has no node agent: it chooses the volumes whose files it
// would copy, and then reports a partial failure if there are any.
type veleroServer struct {
	*installation
	log string
}

// veleroSettings has the place for backups, and the manual's volume policy.
const veleroSettings = `
{apiVersion: v1, kind: Namespace, metadata: {name: velero}}
---
# Velero reads its own Deployment before it restores a Pod.
apiVersion: apps/v1
kind: Deployment
metadata: {name: velero, namespace: velero}
spec:
  replicas: 0
  selector: {matchLabels: {app: velero}}
  template: {metadata: {labels: {app: velero}}, spec: {containers: [{name: velero, image: shoal.test/none}]}}
---
apiVersion: velero.io/v1
kind: BackupStorageLocation
metadata: {name: default, namespace: velero}
spec: {provider: shoal.dev/folder, default: true, objectStorage: {bucket: b}, config: {folder: %q}}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: shoal-volumes, namespace: velero}
data:
  policy.yaml: |
    version: v1
    volumePolicies:
    - conditions: {pvcLabels: {app.kubernetes.io/name: shoal, app.kubernetes.io/component: registry}}
      action: {type: fs-backup}
    - conditions: {csi: {driver: csi.shoal.dev}}
      action: {type: skip}
`

func (u firstUser) startVelero() veleroServer {
	t := u.t
	t.Helper()
	u.run("kubectl", "apply", "--server-side", "--filename", filepath.Join(veleroFolder, "crds"))
	u.run("kubectl", "wait", "--for=condition=Established", "crd", "--all")
	u.apply(fmt.Sprintf(veleroSettings, t.TempDir()))
	host, err := u.world.AddHost(within(t), "velero")
	must(t, err)
	home := t.TempDir()
	process, err := host.Start(within(t), "velero", answers("http://"+host.IP+":8085/metrics"),
		"env", "HOME="+home, "TMPDIR="+home, "KUBECONFIG="+u.cluster.Kubeconfig(cluster.Admin),
		filepath.Join(veleroFolder, "velero"), "server", "--default-volumes-to-fs-backup",
		"--plugin-dir="+filepath.Join(veleroFolder, "plugins"), "--profiler-address=")
	must(t, err)
	v := veleroServer{u.installation, process.Log}
	v.awaitPhase("BackupStorageLocation/default", "Available")
	return v
}

// do creates a Backup or a Restore, and waits until it has ended with a phase.
func (v veleroServer) do(kind, name, spec, phase string) {
	v.t.Helper()
	const object = "{apiVersion: velero.io/v1, kind: %s, metadata: {name: %s, namespace: velero}, spec: {%s}}"
	v.apply(fmt.Sprintf(object, kind, name, spec))
	v.awaitPhase(kind+"/"+name, phase)
}

func (v veleroServer) awaitPhase(object, want string) {
	v.t.Helper()
	var got string
	v.await(func() error {
		got = v.run("kubectl", "get", "--namespace=velero", object, "--output=jsonpath={.status.phase}")
		if !slices.Contains([]string{want, "Completed", "PartiallyFailed", "Failed", "FailedValidation"}, got) {
			return fmt.Errorf("%s is %q:\n%s", object, got, v.logged(`level=error (.*)`))
		}
		return nil
	})
	if got != want {
		v.t.Fatalf("%s is %s, want %s:\n%s", object, got, want, v.logged(`level=error (.*)`))
	}
}

// logged returns the first group of each match in Velero's log, as lines.
func (v veleroServer) logged(pattern string) string {
	v.t.Helper()
	log, err := os.ReadFile(v.log)
	must(v.t, err)
	var lines []string
	for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(string(log), -1) {
		lines = append(lines, match[1])
	}
	return strings.Join(lines, "\n")
}

// choosesOnlyRegistry checks that a backup of all namespaces would copy the files of one volume.
func (v veleroServer) choosesOnlyRegistry(backup, spec string) {
	v.t.Helper()
	v.do("Backup", backup, "includedResources: [pods, pvc, pv], "+spec, "PartiallyFailed")
	got := v.logged(`pod (\S+ has volumes to backup: \[.*?\]).* backup=velero/` + backup + ` `)
	if got != shoalNS+"/shoal-registry-0 has volumes to backup: [images]" {
		v.t.Errorf("the backup %s should copy only the registry's images:\n%s", backup, got)
	}
}
