package cluster

import (
	"context"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/shoal-project/shoal/internal/testkit/ports"
)

// KarmadaConfig says where Karmada runs.
type KarmadaConfig struct {
	// Tools is the folder of make tools, and Programs that of make karmada.
	Tools, Programs string
	// Dir gets the files and logs, and is not removed.
	Dir string
	// IP is the address of this machine at which the API server listens.
	IP string
}

// Karmada is the control plane of Karmada: its real programs, as processes of this machine. It needs no root.
type Karmada struct {
	*ControlPlane

	// Agents has the agent of each cluster in pull mode. A cluster whose agent is stopped is cut off from Karmada.
	Agents map[string]*Process

	cfg      KarmadaConfig
	programs []*Process
}

// quickStatus lets Karmada notice within seconds that a cluster is down, back, or has new kinds.
var quickStatus = []string{
	"--cluster-status-update-frequency=1s", "--cluster-failure-threshold=2s", "--cluster-success-threshold=1s",
	"--rate-limiter-max-delay=5s",
}

// alone are the flags of a program that has no twin, and that nobody asks for its metrics or health.
var alone = []string{"--leader-elect=false", "--metrics-bind-address=127.0.0.1:0", "--health-probe-bind-address=127.0.0.1:0"}

// StartKarmada starts Karmada without clusters.
func StartKarmada(ctx context.Context, cfg KarmadaConfig) (*Karmada, error) {
	if _, err := os.Stat(filepath.Join(cfg.Programs, "installed")); err != nil {
		return nil, fmt.Errorf("no Karmada in %s: run make karmada", cfg.Programs)
	}
	file := func(name string) string { return filepath.Join(cfg.Dir, name) }
	proxy, err := newAuthority(file("proxy"), "proxy")
	if err == nil {
		err = proxy.client("front-proxy")
	}
	if err != nil {
		return nil, err
	}
	control, err := startOnFreePorts(ctx, plan{
		tools: cfg.Tools, dir: cfg.Dir, ip: cfg.IP, only: "namespace-controller,garbage-collector-controller,serviceaccount-token-controller",
		flags: []string{
			"--disable-admission-plugins=StorageObjectInUseProtection,ServiceAccount", "--enable-aggregator-routing=false",
			"--proxy-client-cert-file=" + proxy.path("front-proxy.crt"), "--proxy-client-key-file=" + proxy.path("front-proxy.key"),
			"--requestheader-client-ca-file=" + proxy.path("ca.crt"), "--requestheader-username-headers=X-Remote-User",
			"--requestheader-group-headers=X-Remote-Group", "--requestheader-extra-headers-prefix=X-Remote-Extra-",
		},
	})
	if err != nil {
		return nil, err
	}
	k := &Karmada{ControlPlane: control, Agents: map[string]*Process{}, cfg: cfg}
	if err := k.startPrograms(ctx); err != nil {
		return nil, errors.Join(err, k.Stop())
	}
	return k, nil
}

func (k *Karmada) startPrograms(ctx context.Context) error {
	free, err := ports.Reserve(ctx, 3)
	if err != nil {
		return err
	}
	aggregated, webhook, manager := free[0], free[1], fmt.Sprint("127.0.0.1:", free[2])
	if err := k.ca.serve("tls", []string{"127.0.0.1"}, "karmada-aggregated-apiserver.karmada-system.svc"); err != nil {
		return err
	}
	if err := k.installAPI(ctx, aggregated, webhook); err != nil {
		return err
	}
	admin := k.Kubeconfig(Admin)
	listsClusters := func(ctx context.Context) error { return k.kubectl(ctx, "get", "clusters.cluster.karmada.io") }
	servesHooks := func(ctx context.Context) error {
		conn, err := (&tls.Dialer{Config: &tls.Config{RootCAs: k.ca.pool()}}).DialContext(ctx, "tcp", fmt.Sprint("127.0.0.1:", webhook))
		if err != nil {
			return err
		}
		return conn.Close()
	}
	manages := func(ctx context.Context) error {
		conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", manager)
		if err != nil {
			return err
		}
		return conn.Close()
	}
	k.programs = []*Process{
		k.program("aggregated-apiserver", "", listsClusters,
			"--kubeconfig="+admin, "--authentication-kubeconfig="+admin, "--authorization-kubeconfig="+admin, "--etcd-servers="+k.etcd,
			"--tls-cert-file="+k.ca.path("tls.crt"), "--tls-private-key-file="+k.ca.path("tls.key"),
			"--bind-address=127.0.0.1", fmt.Sprint("--secure-port=", aggregated)),
		k.program("webhook", "", servesHooks, slices.Concat(alone[1:], []string{
			"--kubeconfig=" + admin, "--cert-dir=" + k.dir, "--bind-address=127.0.0.1", fmt.Sprint("--secure-port=", webhook),
		})...),
		k.program("controller-manager", "", manages, slices.Concat(alone, quickStatus, []string{
			"--kubeconfig=" + admin, "--cluster-monitor-period=1s", "--cluster-monitor-grace-period=10s", "--health-probe-bind-address=" + manager,
		})...),
		k.program("scheduler", "", nil, slices.Concat(alone, []string{"--kubeconfig=" + admin})...),
	}
	for _, p := range k.programs {
		if err := p.Start(ctx); err != nil {
			return err
		}
	}
	return k.StartVolumeControllers(ctx) // which are those of the plan
}

// installAPI applies the manifests of Karmada's own installation, with the addresses of these programs. Only one version
// of its bindings is used here, so they need no conversion.
func (k *Karmada) installAPI(ctx context.Context, aggregated, webhook int) error {
	ca, err := os.ReadFile(k.ca.path("ca.crt"))
	if err != nil {
		return err
	}
	here := strings.NewReplacer(
		"{{caBundle}}", base64.StdEncoding.EncodeToString(ca),
		"karmada-webhook.karmada-system.svc:443", fmt.Sprint("127.0.0.1:", webhook),
		"karmada-aggregated-apiserver.karmada-system.svc.cluster.local", "localhost",
		"  version: v1alpha1\n", fmt.Sprintf("    port: %d\n  version: v1alpha1\n", aggregated),
	)
	apply := []string{"apply", "--server-side", "--recursive", "--filename", filepath.Join(k.cfg.Programs, "crds")}
	for _, name := range []string{"namespace.yaml", "karmada-aggregated-apiserver-apiservice.yaml", "webhook-configuration.yaml"} {
		text, err := os.ReadFile(filepath.Join(k.cfg.Programs, "deploy", name))
		if err != nil {
			return err
		}
		if err := os.WriteFile(filepath.Join(k.dir, name), []byte(here.Replace(string(text))), 0o600); err != nil {
			return err
		}
		apply = append(apply, "--filename", filepath.Join(k.dir, name))
	}
	if err := k.kubectl(ctx, apply...); err != nil {
		return err
	}
	return k.kubectl(ctx, "wait", "--for=condition=Established", "crd", "--all")
}

func (k *Karmada) program(name, suffix string, ready func(context.Context) error, args ...string) *Process {
	argv := append([]string{filepath.Join(k.cfg.Programs, "bin", name)}, args...)
	name = "karmada-" + name + suffix
	return &Process{Name: name, Log: filepath.Join(k.dir, name+".log"), ready: ready, command: func() []string { return argv }}
}

func (k *Karmada) kubectl(ctx context.Context, args ...string) error {
	return run(ctx, append([]string{filepath.Join(k.cfg.Tools, "kubectl"), "--kubeconfig", k.Kubeconfig(Admin), "--cache-dir", k.ca.path("cache")}, args...)...)
}

func (k *Karmada) karmadactl(ctx context.Context, args ...string) error {
	return run(ctx, slices.Concat([]string{filepath.Join(k.cfg.Programs, "bin", "karmadactl")}, args, []string{"--kubeconfig", k.Kubeconfig(Admin)})...)
}

// JoinPush adds a cluster that Karmada connects to. The cluster needs the controller that issues tokens.
func (k *Karmada) JoinPush(ctx context.Context, name, region string, c *ControlPlane) error {
	return k.karmadactl(ctx, "join", name, "--cluster-kubeconfig", c.Kubeconfig(Admin), "--cluster-region", region)
}

// JoinPull adds a cluster whose agent connects to Karmada. Karmada learns neither its address nor any credentials.
func (k *Karmada) JoinPull(ctx context.Context, name, region string, c *ControlPlane) error {
	joined := func(ctx context.Context) error { return k.kubectl(ctx, "get", "clusters.cluster.karmada.io", name) }
	k.Agents[name] = k.program("agent", "-"+name, joined, slices.Concat(alone, quickStatus, []string{
		"--kubeconfig=" + c.Kubeconfig(Admin), "--karmada-kubeconfig=" + k.Kubeconfig(Admin),
		"--cluster-name=" + name, "--cluster-region=" + region, "--report-secrets=None", "--cluster-lease-duration=8s",
	})...)
	return k.Agents[name].Start(ctx)
}

// Unjoin removes a cluster, and returns when Karmada has deleted everything that it has put there.
func (k *Karmada) Unjoin(ctx context.Context, name string) error {
	err := k.kubectl(ctx, "delete", "clusters.cluster.karmada.io", name)
	if agent := k.Agents[name]; agent != nil {
		err = errors.Join(err, agent.Stop())
	}
	return err
}

// Stop ends all programs.
func (k *Karmada) Stop() error {
	var errs []error
	for _, p := range k.Agents {
		errs = append(errs, p.Kill())
	}
	for _, p := range k.programs {
		errs = append(errs, p.Kill())
	}
	return errors.Join(append(errs, k.ControlPlane.Stop())...)
}
