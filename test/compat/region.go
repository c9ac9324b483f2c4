package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/shoal-project/shoal/internal/registryserver"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/testkit/osstest"
	"github.com/shoal-project/shoal/internal/testkit/testbed/program"
	"github.com/shoal-project/shoal/tracker/wire"
)

// registryName is the host in all references. Stored data contains it, so it must not depend on a
// port: commands reach the registry as their HTTP proxy, and the mirror through --upstream.
const registryName = "registry.example"

// region runs one program with the data in one folder. It uses only flags that all releases have.
type region struct {
	program, dir string
	place        program.Place
	registry     *registryserver.Server
	bucket       *httptest.Server
	// fault, if it is set, says for each request to the registry whether it is answered with 503.
	fault atomic.Pointer[func(*http.Request) bool]

	tracker, mirror *program.Program
	running         []*program.Program
}

// withRegion starts a registry and a bucket, calls use, and ends all that is still running.
func withRegion(ctx context.Context, shoal, dir string, use func(context.Context, *region) error) (err error) {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Minute) // ends a wait for something that never comes
	defer cancel()
	r := &region{program: shoal, dir: dir}
	r.registry, err = registryserver.New(registryserver.Config{Dir: r.path("registry"), Faults: r.faultOf}) //nolint:contextcheck // Run gets the context
	if err != nil {
		return err
	}
	ended := make(chan error, 1)
	go func() { ended <- r.registry.Run(ctx) }()
	r.bucket = httptest.NewServer(newBucket())
	defer r.bucket.Close()
	r.place = program.Place{Name: filepath.Base(dir), Command: r.command}
	err = use(ctx, r)
	for _, p := range r.running {
		p.Kill()
	}
	cancel()
	return errors.Join(err, <-ended)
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
		return registryserver.Fault{Status: http.StatusServiceUnavailable}
	}
	return registryserver.Fault{}
}

func (r *region) path(names ...string) string { return filepath.Join(r.dir, filepath.Join(names...)) }

// command runs the program without the environment and the logins of the user.
func (r *region) command(args ...string) *exec.Cmd {
	cmd := exec.Command(r.program, args...) //nolint:noctx // package program ends it
	cmd.Env = []string{
		"HOME=" + r.dir + ".home", "HTTP_PROXY=http://" + r.registry.Addr().String(),
		"OSS_ACCESS_KEY_ID=id", "OSS_ACCESS_KEY_SECRET=secret",
	}
	return cmd
}

func reference(model string) string { return registryName + "/models/" + model + ":v1" }

// pushArgs push from the bucket, because the state of a push from a folder depends on inode numbers.
func (r *region) pushArgs(model string) []string {
	return []string{
		"push", "oss://models/" + model, reference(model), "--plain-http", "--json", "--state", r.path("state"),
		"--oss-endpoint", r.bucket.URL, "--oss-region", "cn-hangzhou", "--oss-insecure",
	}
}

// start starts a daemon with a new certificate from the folder's authority.
func (r *region) start(ctx context.Context, listener, role string, args ...string) (*program.Program, error) {
	if err := r.place.Output(ctx, nil, "certs", "issue", r.path("ca"), r.path("certs", role), role); err != nil {
		return nil, err
	}
	p, err := r.place.Start(ctx, listener, append(args, "--listen", "127.0.0.1:0", "--certs", r.path("certs", role))...)
	if err == nil {
		r.running = append(r.running, p)
	}
	return p, err
}

// startServices starts the tracker with the folder's desired set, and the mirror.
func (r *region) startServices(ctx context.Context) (err error) {
	if r.tracker, err = r.start(ctx, "tracker", "tracker", "tracker"); err != nil {
		return err
	}
	tracker, controller := "https://"+r.tracker.Addr(), r.path("certs", "controller")
	if err := r.place.Output(ctx, nil, "certs", "issue", r.path("ca"), controller, "controller"); err != nil {
		return err
	}
	if err := r.place.Output(ctx, nil, "desired", r.path(desiredFile), "--tracker", tracker, "--certs", controller); err != nil {
		return err
	}
	r.mirror, err = r.start(ctx, "mirror", "mirror", "mirror", "--dir", r.path("mirror"), "--keep-free", "0",
		"--tracker", tracker, "--upstream", registryName+"=http://"+r.registry.Addr().String())
	return err
}

// startPeer starts a node, and returns when it has the right files of all desired models.
func (r *region) startPeer(ctx context.Context, name string) (*program.Program, error) {
	p, err := r.start(ctx, "swarm", "node/"+name, "peer", "--name", name, "--dir", r.path(name), "--keep-free", "0",
		"--no-yield", "--tracker", "https://"+r.tracker.Addr(), "--mirror", "https://"+r.mirror.Addr())
	if err != nil {
		return nil, err
	}
	for {
		var status wire.Progress
		raw, err := p.Get(ctx, "/status")
		if err == nil {
			err = json.Unmarshal(raw, &status)
		}
		isLate := func(m wire.ModelProgress) bool { return m.State != "Ready" }
		if err == nil && len(status.Models) == len(desiredOn[name]) && !slices.ContainsFunc(status.Models, isLate) {
			break
		}
		if err != nil || !retry.SleepAbout(ctx, 50*time.Millisecond) {
			return nil, errors.Join(err, fmt.Errorf("the node %s is not ready: %s\n%s", name, raw, p.LastLines()))
		}
	}
	for _, model := range desiredOn[name] {
		err = errors.Join(err, compareFiles(r.path(name, "models", "by-name", model), model))
	}
	return p, errors.Join(err, p.AwaitChecked(ctx))
}

// stop lets daemons save their state and end.
func stop(ctx context.Context, daemons ...*program.Program) error {
	for _, p := range daemons {
		if err := syscall.Kill(p.Pid(), syscall.SIGTERM); err != nil {
			return os.NewSyscallError("kill", err)
		}
		select {
		case <-p.Done():
		case <-ctx.Done():
			return ctx.Err()
		}
		if err := p.Err(); err != nil {
			return fmt.Errorf("%w:\n%s", err, p.LastLines())
		}
	}
	return nil
}
