package test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/proxytest"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/tlstest"
)

// withEnv returns a command that has these proxy variables and no others.
func withEnv(cmd *exec.Cmd, pairs ...string) *exec.Cmd {
	cmd.Env = append(cmd.Env, proxytest.Environ(pairs...)...)
	return cmd
}

// daemonWithEnv is withEnv for a daemon that has not started.
func daemonWithEnv(t *testing.T, d *daemon, pairs ...string) *daemon {
	d.Place.Command = func(args ...string) *exec.Cmd { return withEnv(place(t).Command(args...), pairs...) }
	return d
}

// TestEachClientNamesTheProxy: sources, registries, token services and API servers are reached through ALL_PROXY.
func TestEachClientNamesTheProxy(t *testing.T) {
	t.Parallel()
	proxy := proxytest.Start(t, http.StatusForbidden)
	to := newUpstream(t, nil).host + "/models/m:v1"
	token, kubeconfig := filepath.Join(t.TempDir(), "token"), filepath.Join(t.TempDir(), "kubeconfig")
	writeFile(t, token, []byte("token"))
	writeFile(t, kubeconfig, []byte(`{"current-context": "c", "contexts": [{"name": "c", "context": {"cluster": "c"}}],
		"clusters": [{"name": "c", "cluster": {"server": "https://cluster.test"}}]}`))
	private := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusForbidden) }))
	t.Cleanup(private.Close) // on loopback, so only the request for its keys takes the proxy
	const awsKeys = " AWS_ACCESS_KEY_ID=id AWS_SECRET_ACCESS_KEY=key"
	for name, tc := range map[string]struct{ args, env string }{
		"a registry":        {"inspect registry.test/m:v1", ""},
		"a plain registry":  {"inspect registry.test/m:v1 --plain-http", ""},
		"a model hub":       {"push hf://a/b " + to, "HF_ENDPOINT=https://hub.test"},
		"a plain model hub": {"push hf://a/b " + to, "HF_ENDPOINT=http://hub.test"},
		"a bucket":          {"push s3://models/m " + to, "AWS_ENDPOINT_URL=https://s3.test" + awsKeys},
		"a plain bucket":    {"push s3://models/m " + to, "AWS_ENDPOINT_URL=http://s3.test" + awsKeys},
		"OSS":               {"push oss://models/m " + to + " --oss-region cn-hangzhou --oss-endpoint https://oss.test", "OSS_ACCESS_KEY_ID=id OSS_ACCESS_KEY_SECRET=key"},
		"an API server":     {"status --kubeconfig " + kubeconfig, ""},
		"the tokens of AWS": {
			"push s3://models/m " + to,
			"AWS_ENDPOINT_URL=" + private.URL + " AWS_ENDPOINT_URL_STS=https://sts.test AWS_MAX_ATTEMPTS=1 " +
				"AWS_ROLE_ARN=arn:aws:iam::1:role/r AWS_WEB_IDENTITY_TOKEN_FILE=" + token,
		},
		"the keys of Alibaba Cloud": {
			"push oss://models/m " + to + " --oss-region cn-hangzhou --oss-insecure --oss-endpoint " + private.URL,
			"ALIBABA_CLOUD_CREDENTIALS_URI=https://keys.test",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			env := append(strings.Fields(tc.env), "all_proxy=http://me:hunter2@"+proxy.Addr,
				"AWS_EC2_METADATA_DISABLED=true", "ALIBABA_CLOUD_ECS_METADATA_DISABLED=true")
			res := finish(t, withEnv(shoal(t, strings.Fields(tc.args)...), env...))
			checkRefused(t, res, "the proxy http://"+proxy.Addr+" in all_proxy")
			if strings.Contains(res.stderr, "hunter2") {
				t.Errorf("the password is shown: %s", res.stderr)
			}
		})
	}
}

// TestOnlyTheOutsideTakesTheProxy: the mirror reads its registry through the proxy, and a node asks it for nothing.
func TestOnlyTheOutsideTakesTheProxy(t *testing.T) {
	t.Parallel()
	r := newBareRegion(t)
	r.startTracker()
	r.addAnyModel()
	open, refusing := proxytest.StartSOCKS(t), proxytest.Start(t, http.StatusForbidden)
	upstream := "--upstream=" + r.upstream.host + "=http://" + proxytest.Rename(r.upstream.host, "registry.test")
	r.Mirror = r.start(daemonWithEnv(t, r.NewMirror("proxied", upstream), "ALL_PROXY=socks5h://"+open.Addr))
	node := daemonWithEnv(t, r.newNode(), "HTTPS_PROXY="+refusing.Addr, "ALL_PROXY="+refusing.Addr)
	node.SetFlag("--mirror", proxytest.Rename(r.Mirror.URL(), "0.0.0.0")) // loopback never takes a proxy
	r.start(node)
	r.setDesired("v1")
	r.awaitReady(node, "v1")
	if n := refusing.Requests.Load(); n > 0 {
		t.Errorf("the node has asked its proxy %d times", n)
	}
}

// TestMirrorNamesProxyAndClock: the report of a node has what stops the mirror.
func TestMirrorNamesProxyAndClock(t *testing.T) {
	t.Parallel()
	r := newBareRegion(t)
	r.startTracker()
	r.setDesired("v1")
	proxy, early := proxytest.Start(t, http.StatusForbidden), tlstest.New(t, 6*time.Hour)
	for address, want := range map[string]string{
		"https://registry.test":                            proxy.Addr + " in ALL_PROXY does not connect to registry.test:443 (403 Forbidden)",
		"http://registry.test":                             "(through the proxy http://" + proxy.Addr + " in ALL_PROXY)",
		"https://" + tlstest.Serve(t, early.Server(), nil): "as the mirror sees it: its certificate is not valid yet",
	} {
		mirror := r.NewMirror(fmt.Sprint("mirror", len(r.Nodes)), "--upstream="+r.upstream.host+"="+address)
		r.Mirror = r.start(daemonWithEnv(t, mirror, "ALL_PROXY="+proxy.Addr))
		r.awaitError(r.addNode(), "v1", want)
	}
}

// TestRegistryDemandsClientCertificate follows the remedies of the commands, the mirror and a peer.
func TestRegistryDemandsClientCertificate(t *testing.T) {
	t.Parallel()
	server, client := tlstest.Valid(t), tlstest.Valid(t)
	r := newBareRegion(t, func(c *registryserver.Config) { c.TLS = server.Demanding(client) })
	r.startTracker()
	dir, _ := writeModel(t, 1<<20)
	push := []string{"push", dir, r.reference("v1"), "--ca", server.CertFile}
	checkRefused(t, finish(t, shoal(t, push...)), "give one with --client-cert and --client-key")
	succeed(t, append(push, "--client-cert", client.CertFile, "--client-key", client.KeyFile)...)
	checkRefused(t, finish(t, shoal(t, "copy", r.reference("v1"), "oci:"+t.TempDir()+":v1", "--from-ca", server.CertFile)),
		"--from-client-cert and --from-client-key")
	succeed(t, "pull", r.reference("v1"), filepath.Join(t.TempDir(), "out"),
		"--ca", server.CertFile, "--client-cert", client.CertFile, "--client-key", client.KeyFile)

	entry := fmt.Sprintf("--upstream={name: %q, ca: %q", r.upstream.host, server.CertFile)
	without, with := entry+"}", entry+fmt.Sprintf(", clientCert: %q, clientKey: %q}", client.CertFile, client.KeyFile)
	r.setDesired("v1")
	r.Mirror = r.start(r.NewMirror("without", without))
	r.awaitError(r.addNode(), "v1", "clientCertSecret", "clientCert: FILE, clientKey: FILE")
	r.kill(r.Mirror)
	r.awaitReady(r.addNode(with), "v1")
	r.Mirror = r.start(r.NewMirror("with", with))
	r.awaitReady(r.addNode(), "v1")
}
