package cluster

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"regexp"

	"k8s.io/apimachinery/pkg/util/version"
)

// Options make a cluster resemble another platform. The zero value runs the programs of make tools with IPv4.
type Options struct {
	// Kubernetes is a folder with kube-apiserver, kube-controller-manager, kube-scheduler, kubelet and kube-proxy, 1.25 or
	// later. Before 1.31, this machine needs iptables.
	Kubernetes string
	// Containerd is a folder with containerd, its shim and ctr, 1.6 or later.
	Containerd string
	// ConfigPath is containerd's config_path: the folders with the settings of registries. Empty: /etc/containerd/certs.d.
	ConfigPath string
	// Admission is the API server's AdmissionConfiguration in YAML.
	Admission string
	// Taint is a taint of all nodes, such as dedicated=gpu:NoSchedule.
	Taint string
	// KeepSilentNodes lets nodes stay ready without a kubelet, for tests that create Node objects.
	KeepSilentNodes bool
	// VerifyPulls keeps the default of kubelets from 1.35: a Pod needs a login for an image that was pulled with one.
	VerifyPulls bool
	// IPv6 gives nodes, Pods and Services IPv6 addresses. Pods can still connect to IPv4 addresses, such as those of
	// registries.
	IPv6 bool
}

// suite is a folder with the programs of one project, such as Kubernetes.
type suite struct {
	dir     string
	version *version.Version // nil for the programs of make tools, which are the newest
}

// findSuite returns the programs in dir, and asks one of them for its version. If dir is empty, it returns those of
// make tools.
func (w *World) findSuite(ctx context.Context, dir, program string) (suite, error) {
	if dir == "" {
		return suite{dir: w.cfg.Tools}, nil
	}
	dir, err := filepath.Abs(dir)
	if err != nil {
		return suite{}, err
	}
	out, err := output(ctx, filepath.Join(dir, program), "--version")
	if err != nil {
		return suite{}, err
	}
	v, err := version.ParseGeneric(regexp.MustCompile(`\d+\.\d+\.\d+`).FindString(out))
	if err != nil {
		return suite{}, fmt.Errorf("the version of %s in %q: %w", program, out, err)
	}
	return suite{dir: dir, version: v}, nil
}

func (s suite) path(program string) string { return filepath.Join(s.dir, program) }

// before reports whether the programs are older than a release.
func (s suite) before(major, minor uint) bool {
	return s.version != nil && s.version.LessThan(version.MajorMinor(major, minor))
}

// nodeGrace returns how long a node may be silent. By default, tests that kill a node see the result within seconds.
func (o Options) nodeGrace() string {
	if o.KeepSilentNodes {
		return "1h"
	}
	return "8s"
}

func (o Options) configPath() string { return cmp.Or(o.ConfigPath, "/etc/containerd/certs.d") }
