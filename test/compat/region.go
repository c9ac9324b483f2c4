package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/osstest"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/testbed/program"
	"github.com/shoal-project/shoal/internal/testkit/testbed/regiontest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/tracker/wire"
)

// registryName is the host in all references. Stored data contains it, so it must not depend on a
// port: commands reach the registry as their HTTP proxy, and the mirror through --upstream.
const registryName = "registry.example"

// region runs one program with the data in one folder. It uses only flags that all releases have.
type region struct {
	*regiontest.Region
	registry *registryserver.Server
	bucket   *httptest.Server
	// fault, if it is set, says for each request to the registry whether it is answered with 503.
	fault atomic.Pointer[func(*http.Request) bool]
}

// withRegion starts a registry and a bucket, calls use, and ends all that is still running.
func withRegion(ctx context.Context, shoal, dir string, use func(context.Context, *region) error) error {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Minute) // ends a wait for something that never comes
	defer cancel()
	r := &region{Region: &regiontest.Region{Shoal: shoal, Dir: dir, CertsByCommand: true}}
	r.Place = program.Place{Name: filepath.Base(dir), Command: r.command}
	cfg := registryserver.Config{Dir: r.Path("registry"), Faults: r.faultOf}
	registry, stopRegistry, err := regiontest.StartRegistry(ctx, cfg)
	if err != nil {
		return err
	}
	r.registry, r.bucket = registry, httptest.NewServer(newBucket())
	defer r.bucket.Close()
	err = use(ctx, r)
	r.Close()
	return errors.Join(err, stopRegistry())
}

func newBucket() *osstest.Server {
	bucket := osstest.New(osstest.Config{Keys: map[string]osstest.Key{"id": {Secret: "secret"}}})
	for _, model := range []string{tagged, pinned, unfinished} {
		for name, content := range filesOf(model) {
			bucket.Put("models", model+"/"+name, osstest.Bytes(content))
		}
	}
	return bucket
}

func (r *region) faultOf(req *http.Request) registryserver.Fault {
	if fails := r.fault.Load(); fails != nil && (*fails)(req) {
		// Without the header, the mirror pauses between its tries before it uses what it has.
		return registryserver.Fault{Status: http.StatusServiceUnavailable, Header: http.Header{"Retry-After": {"0"}}}
	}
	return registryserver.Fault{}
}

// command runs the program without the environment and the logins of the user.
func (r *region) command(args ...string) *exec.Cmd {
	cmd := exec.Command(args[0], args[1:]...) //nolint:noctx // package program ends it
	cmd.Env = []string{
		"HOME=" + r.Dir + ".home", "HTTP_PROXY=http://" + r.registry.Addr().String(),
		"OSS_ACCESS_KEY_ID=id", "OSS_ACCESS_KEY_SECRET=secret",
		"AWS_ACCESS_KEY_ID=id", "AWS_SECRET_ACCESS_KEY=secret", "AWS_EC2_METADATA_DISABLED=true",
	}
	return cmd
}

func reference(model string) string { return registryName + "/models/" + model + ":v1" }

// pushArgs push from the bucket, because the state of a push from a folder depends on inode numbers.
func (r *region) pushArgs(model string) []string {
	return []string{
		"push", "oss://models/" + model, reference(model), "--plain-http", "--json", "--state", r.Path("state"),
		"--oss-endpoint", r.bucket.URL, "--oss-region", "cn-hangzhou", "--oss-insecure",
	}
}

// startServices starts the tracker with the folder's desired set, and the mirror.
func (r *region) startServices(ctx context.Context) error {
	if err := r.NewTracker().Start(ctx); err != nil {
		return err
	}
	if err := r.ApplyDesired(ctx, r.Path(desiredFile)); err != nil {
		return err
	}
	return r.NewMirror("mirror", "--keep-free", "0", "--tracker", r.Tracker.URL(),
		"--upstream", registryName+"=http://"+r.registry.Addr().String()).Start(ctx)
}

// startPeer starts a node, and returns when it has the right files of all desired models.
func (r *region) startPeer(ctx context.Context, name string, flags ...string) (*program.Program, error) {
	node := r.NewNode(name, "--keep-free", "0", regiontest.NoYield)
	if err := node.Start(ctx, flags...); err != nil {
		return nil, err
	}
	isLate := func(m wire.ModelProgress) bool { return m.State != "Ready" }
	// Nobody signs a model while a node runs here, so waiting would not help.
	isUnsigned := func(m wire.ModelProgress) bool { return strings.Contains(m.Error, "waits for its signature") }
	err := wait.Poll(ctx, func(ctx context.Context) error {
		status, err := node.Status(ctx)
		if slices.ContainsFunc(status.Models, isUnsigned) {
			return wait.Final(fmt.Errorf("the node %s refuses a model: %+v", name, status))
		}
		if err == nil && (len(status.Models) != len(desiredOn[name]) || slices.ContainsFunc(status.Models, isLate)) {
			return fmt.Errorf("the node %s is not ready: %+v\n%s", name, status, node.LastLines())
		}
		return wait.Final(err)
	})
	if err != nil {
		return nil, err
	}
	for _, model := range desiredOn[name] {
		err = errors.Join(err, compareFiles(node.ModelDir(model), model))
	}
	return node.Program, errors.Join(err, node.AwaitChecked(ctx))
}
