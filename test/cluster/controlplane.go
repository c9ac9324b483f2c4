package cluster

import (
	"cmp"
	"context"
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/shoal-project/shoal/internal/testkit/ports"
)

// ControlPlane is etcd and an API server. For clusters with Pods, it also has the controller manager, the scheduler and
// the DNS.
type ControlPlane struct {
	Etcd, APIServer, Controllers, Scheduler, DNS *Process

	dir    string
	url    string
	etcd   string // its URL
	ca     *authority
	tokens map[string]string // by user

	// volumes are the controllers that StartVolumeControllers starts.
	volumes *Process
	resetAt time.Time
}

// users are the users of a control plane, with the group of each. Every node is a user, too.
var users = map[string]string{
	Admin:                            "system:masters",
	"system:kube-controller-manager": "",
	"system:kube-scheduler":          "",
	proxyUser:                        "",
}

// proxyUser is the user of kube-proxy. Kubernetes has a role for this name.
const proxyUser = "system:kube-proxy"

// Admin is the user who may do everything.
const Admin = "admin"

// lessGC lets the parts collect garbage less often. Tests are short of CPU time, not of memory.
var lessGC = []string{"GOGC=300"}

// plan says where a control plane runs.
type plan struct {
	tools, dir     string
	kubernetes     suite
	options        Options
	ip, bind       string // the API server's address for clients, and the address on which it listens
	etcd, etcdPeer int    // ports on loopback
	port           int    // the API server's
	scheduler      bool
	only           string // of the controllers, "" for all
	hasNodes       bool
	group          string
	inside         func(argv ...string) []string
	flags          []string // further ones of the API server
	objects        Snapshot // that the API server has from its start
}

func newControlPlane(p plan) (*ControlPlane, error) {
	c := &ControlPlane{dir: p.dir, url: fmt.Sprintf("https://%s", net.JoinHostPort(p.ip, fmt.Sprint(p.port))), tokens: map[string]string{}}
	if err := c.identities(p); err != nil {
		return nil, err
	}
	part := func(program string, ready func(context.Context) error, args ...string) *Process {
		name, argv := filepath.Base(program), append([]string{program}, args...)
		return &Process{
			Name: name, Log: filepath.Join(p.dir, name+".log"), group: p.group, ready: ready, env: lessGC,
			command: func() []string { return p.inside(argv...) },
		}
	}
	etcd, peer := fmt.Sprintf("http://127.0.0.1:%d", p.etcd), fmt.Sprintf("http://127.0.0.1:%d", p.etcdPeer)
	c.etcd = etcd
	c.Etcd = part(filepath.Join(p.tools, "etcd"), nil,
		"--name=etcd", "--data-dir="+filepath.Join(p.dir, "etcd"), "--log-level=warn",
		"--listen-client-urls="+etcd, "--advertise-client-urls="+etcd,
		"--listen-peer-urls="+peer, "--initial-advertise-peer-urls="+peer, "--initial-cluster=etcd="+peer,
		"--unsafe-no-fsync", // a machine that loses power loses its clusters anyway
	)
	if err := os.WriteFile(filepath.Join(p.dir, "audit.yaml"), []byte(auditPolicy), 0o600); err != nil {
		return nil, err
	}
	// Nodes reach the API server through its Service. A loopback address cannot be an endpoint of a Service.
	reconciler := "none"
	if p.hasNodes {
		reconciler = "lease"
	}
	flags := []string{
		"--etcd-servers=" + etcd, "--bind-address=" + p.bind, "--advertise-address=" + p.ip, fmt.Sprintf("--secure-port=%d", p.port),
		"--tls-cert-file=" + c.ca.path("apiserver.crt"), "--tls-private-key-file=" + c.ca.path("apiserver.key"),
		"--client-ca-file=" + c.ca.path("ca.crt"), "--token-auth-file=" + filepath.Join(p.dir, "tokens.csv"), "--authorization-mode=Node,RBAC",
		"--service-account-issuer=https://kubernetes.default.svc",
		"--service-account-key-file=" + c.ca.path("accounts.pub"), "--service-account-signing-key-file=" + c.ca.path("accounts.key"),
		"--service-cluster-ip-range=" + p.options.address(services), "--allow-privileged=true", "--endpoint-reconciler-type=" + reconciler,
		"--enable-aggregator-routing=true",             // no kube-proxy runs beside it, so it reaches webhooks by their Pods' addresses
		"--kubelet-preferred-address-types=InternalIP", // nodes have no names in any DNS
		"--audit-policy-file=" + filepath.Join(p.dir, "audit.yaml"), "--audit-log-path=" + c.auditLog(),
	}
	if p.options.Admission != "" {
		file := filepath.Join(p.dir, "admission.yaml")
		if err := os.WriteFile(file, []byte(p.options.Admission), 0o600); err != nil {
			return nil, err
		}
		flags = append(flags, "--admission-control-config-file="+file)
	}
	c.APIServer = part(p.kubernetes.path("kube-apiserver"), c.answers, append(flags, p.flags...)...)
	// Controllers and scheduler open no port: nobody asks them, and a port can be taken before they start.
	c.Controllers = part(p.kubernetes.path("kube-controller-manager"), nil,
		"--kubeconfig="+c.Kubeconfig("system:kube-controller-manager"), "--secure-port=0",
		"--service-account-private-key-file="+c.ca.path("accounts.key"), "--root-ca-file="+c.ca.path("ca.crt"),
		"--use-service-account-credentials=true", "--leader-elect=false",
		"--controllers="+cmp.Or(p.only, "*"),
		"--node-monitor-grace-period="+p.options.nodeGrace(), "--node-monitor-period=1s",
	)
	if p.scheduler {
		c.Scheduler = part(p.kubernetes.path("kube-scheduler"), nil,
			"--kubeconfig="+c.Kubeconfig("system:kube-scheduler"), "--secure-port=0",
			"--leader-elect=false",
		)
	}
	if p.hasNodes {
		corefile, err := c.writeCorefile(p.ip)
		if err != nil {
			return nil, err
		}
		c.DNS = part(filepath.Join(p.tools, "coredns"), nil, "-conf", corefile)
	}
	return c, nil
}

// identities creates the certificates and tokens, and a kubeconfig for each user.
func (c *ControlPlane) identities(p plan) error {
	var err error
	if c.ca, err = newAuthority(p.dir, "cluster"); err != nil {
		return err
	}
	ips := []string{p.ip, "127.0.0.1", p.options.address(serviceIP)}
	names := []string{"localhost", "kubernetes", "kubernetes.default", "kubernetes.default.svc"}
	if err := c.ca.serve("apiserver", ips, names...); err != nil {
		return err
	}
	if err := c.ca.keyPair("accounts"); err != nil {
		return err
	}
	var csv strings.Builder
	for user, group := range users {
		raw := make([]byte, 16)
		_, _ = rand.Read(raw) // never fails
		c.tokens[user] = hex.EncodeToString(raw)
		fmt.Fprintf(&csv, "%s,%s,%s,%q\n", c.tokens[user], user, user, group)
		if err := c.writeKubeconfig(user, &clientcmdapi.AuthInfo{Token: c.tokens[user]}); err != nil {
			return err
		}
	}
	return os.WriteFile(filepath.Join(p.dir, "tokens.csv"), []byte(csv.String()), 0o600)
}

// Kubeconfig returns the path of a user's kubeconfig.
func (c *ControlPlane) Kubeconfig(user string) string {
	return filepath.Join(c.dir, strings.ReplaceAll(user, ":", "-")+".kubeconfig")
}

// admitNode writes the kubeconfig of a kubelet, and returns its path. It has a certificate, because the API server reads
// its tokens only at the start.
func (c *ControlPlane) admitNode(name string) (string, error) {
	user := "system:node:" + name
	if err := c.ca.client(user, "system:nodes"); err != nil {
		return "", err
	}
	login := &clientcmdapi.AuthInfo{ClientCertificate: c.ca.path(user + ".crt"), ClientKey: c.ca.path(user + ".key")}
	return c.Kubeconfig(user), c.writeKubeconfig(user, login)
}

func (c *ControlPlane) writeKubeconfig(user string, login *clientcmdapi.AuthInfo) error {
	ca, err := os.ReadFile(c.ca.path("ca.crt"))
	if err != nil {
		return err
	}
	const name = "cluster"
	k := clientcmdapi.NewConfig()
	k.Clusters[name] = &clientcmdapi.Cluster{Server: c.url, CertificateAuthorityData: ca}
	k.AuthInfos[user] = login
	k.Contexts[name] = &clientcmdapi.Context{Cluster: name, AuthInfo: user}
	k.CurrentContext = name
	return clientcmd.WriteToFile(*k, c.Kubeconfig(user))
}

// Config returns the administrator's configuration for clients of the API server.
func (c *ControlPlane) Config() *rest.Config {
	return &rest.Config{
		Host: c.url, BearerToken: c.tokens[Admin], TLSClientConfig: rest.TLSClientConfig{CAFile: c.ca.path("ca.crt")},
		QPS: 100, Burst: 200,
	}
}

// Certificate creates a client certificate for a user of the API server. It returns the paths of the certificate and
// its key.
func (c *ControlPlane) Certificate(user string) (cert, key string, err error) {
	err = c.ca.client(user)
	return c.ca.path(user + ".crt"), c.ca.path(user + ".key"), err
}

// SignToken returns a ServiceAccount token with these claims, signed with the key of the API server. The API server
// itself issues no tokens that are valid for less than ten minutes.
func (c *ControlPlane) SignToken(claims map[string]any) (string, error) {
	raw, err := os.ReadFile(c.ca.path("accounts.key"))
	if err != nil {
		return "", err
	}
	block, _ := pem.Decode(raw)
	key, err := x509.ParseECPrivateKey(block.Bytes)
	if err != nil {
		return "", err
	}
	body, err := json.Marshal(claims)
	if err != nil {
		return "", err
	}
	encode := base64.RawURLEncoding.EncodeToString
	token := encode([]byte(`{"alg":"ES256","typ":"JWT"}`)) + "." + encode(body)
	sum := sha256.Sum256([]byte(token))
	r, s, err := ecdsa.Sign(rand.Reader, key, sum[:])
	if err != nil {
		return "", err
	}
	signature := make([]byte, 64) // RFC 7518, section 3.4
	r.FillBytes(signature[:32])
	s.FillBytes(signature[32:])
	return token + "." + encode(signature), nil
}

// auditPolicy logs the requests of the ServiceAccounts in the namespace shoal-system.
const auditPolicy = `apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
rules:
- {level: Metadata, userGroups: ["system:serviceaccounts:shoal-system"]}
- {level: None}
`

func (c *ControlPlane) auditLog() string { return filepath.Join(c.dir, "audit.log") }

// Request is a request of a ServiceAccount in the namespace shoal-system to the API server.
type Request struct {
	Verb, RequestURI, UserAgent string
	User                        struct{ Username string }
	ObjectRef                   struct{ Resource, Namespace, Name string }
	Since                       time.Time `json:"requestReceivedTimestamp"`
}

// Requests returns all such requests since the start or the last Reset.
func (c *ControlPlane) Requests() ([]Request, error) {
	raw, err := os.ReadFile(c.auditLog())
	if err != nil {
		return nil, err
	}
	var all []Request
	for line := range strings.Lines(string(raw)) {
		var r Request
		if !strings.HasSuffix(line, "\n") {
			break // it is being written
		}
		if err := json.Unmarshal([]byte(line), &r); err != nil {
			return nil, err
		}
		if r.Since.After(c.resetAt) {
			all = append(all, r)
		}
	}
	return all, nil
}

// answers returns an error if the API server is not ready.
func (c *ControlPlane) answers(ctx context.Context) error {
	client, err := kubernetes.NewForConfig(c.Config())
	if err != nil {
		return err
	}
	return client.Discovery().RESTClient().Get().AbsPath("/readyz").Do(ctx).Error()
}

func (c *ControlPlane) parts() []*Process {
	var all []*Process
	for _, p := range []*Process{c.Etcd, c.APIServer, c.Controllers, c.Scheduler, c.DNS} {
		if p != nil {
			all = append(all, p)
		}
	}
	return all
}

// start starts all parts, and returns when the API server is ready.
func (c *ControlPlane) start(ctx context.Context) error {
	for _, p := range c.parts() {
		if err := p.Start(ctx); err != nil {
			return err
		}
	}
	return nil
}

// Stop kills all parts. An orderly end would take seconds, and nothing reads their data afterwards.
func (c *ControlPlane) Stop() error {
	var errs []error
	for _, p := range slices.Backward(c.parts()) {
		errs = append(errs, p.Kill())
	}
	return errors.Join(errs...)
}

// StartControlPlane starts etcd and an API server for tests of controllers. They listen on free ports of loopback, and
// need no root. There are no nodes and no controllers. The files are in dir, which is not removed.
func StartControlPlane(ctx context.Context, tools, dir string) (*ControlPlane, error) {
	return RestoreControlPlane(ctx, tools, dir, nil)
}

// RestoreControlPlane is StartControlPlane for a new cluster with the objects of another one.
func RestoreControlPlane(ctx context.Context, tools, dir string, objects Snapshot) (*ControlPlane, error) {
	for _, name := range []string{"kube-apiserver", "etcd"} {
		if _, err := os.Stat(filepath.Join(tools, name)); err != nil {
			return nil, fmt.Errorf("no %s in %s: run make tools", name, tools)
		}
	}
	c, err := startOnFreePorts(ctx, plan{
		tools: tools, dir: dir, ip: "127.0.0.1", objects: objects,
		only: "persistentvolume-binder-controller,persistentvolume-protection-controller,persistentvolumeclaim-protection-controller,garbage-collector-controller,namespace-controller,serviceaccount-controller",
	})
	if err != nil {
		return nil, err
	}
	c.volumes.ready = c.hasDefaultAccount
	return c, nil
}

// startOnFreePorts starts etcd and an API server on this machine, without their controllers.
func startOnFreePorts(ctx context.Context, p plan) (*ControlPlane, error) {
	free, err := ports.Reserve(ctx, 3)
	if err != nil {
		return nil, err
	}
	p.kubernetes, p.bind, p.etcd, p.etcdPeer, p.port = suite{dir: p.tools}, p.ip, free[0], free[1], free[2]
	p.inside = func(argv ...string) []string { return argv }
	c, err := newControlPlane(p)
	if err != nil {
		return nil, err
	}
	for _, part := range c.parts() { // many run side by side, and idle threads spin
		part.env = append(slices.Clone(part.env), "GOMAXPROCS=1")
	}
	c.Controllers, c.volumes = nil, c.Controllers
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	if err := c.startWith(ctx, p.objects); err != nil {
		return nil, errors.Join(err, c.Stop())
	}
	return c, nil
}

// hasDefaultAccount shows that the controllers work. Until then, the API server refuses Pods.
func (c *ControlPlane) hasDefaultAccount(ctx context.Context) error {
	client, err := kubernetes.NewForConfig(c.Config())
	if err != nil {
		return err
	}
	return client.RESTClient().Get().AbsPath("/api/v1/namespaces/default/serviceaccounts/default").Do(ctx).Error()
}

// StartVolumeControllers starts the controllers that bind claims to volumes, protect both while Pods use them, and
// delete what belongs to deleted objects and namespaces. It is for a control plane of StartControlPlane, and Stop ends
// them.
func (c *ControlPlane) StartVolumeControllers(ctx context.Context) error {
	c.Controllers = c.volumes
	return c.Controllers.Start(ctx)
}
