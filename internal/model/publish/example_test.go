package publish_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"

	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/source/folder"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
)

// A folder is packed into one repository, copied to another one, and pulled from there.
func Example() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	host, dir := startExampleRegistry(ctx), orPanic(os.MkdirTemp("", "example-"))
	defer os.RemoveAll(dir)
	if err := os.WriteFile(filepath.Join(dir, "config.json"), []byte(`{"layers": 2}`), 0o644); err != nil {
		panic(err)
	}

	staging := orPanic(registry.Open(host+"/staging/tiny", registry.Config{PlainHTTP: true}))
	defer staging.Close()
	production := orPanic(registry.Open(host+"/production/tiny", registry.Config{PlainHTTP: true}))
	defer production.Close()

	source := orPanic(folder.Open(dir, folder.Config{}))
	orPanic(publish.Pack(ctx, publish.PackConfig{Source: source, Target: staging, Tag: "v1"}))
	orPanic(publish.Copy(ctx, publish.CopyConfig{From: staging, To: production, Tag: "v1"}))
	orPanic(publish.Pull(ctx, production, "v1", filepath.Join(dir, "pulled"), publish.PullConfig{}))

	fmt.Println(string(orPanic(os.ReadFile(filepath.Join(dir, "pulled", "config.json")))))
	// Output: {"layers": 2}
}

// startExampleRegistry runs a registry in memory until ctx ends, and returns its address.
func startExampleRegistry(ctx context.Context) string {
	server := orPanic(registryserver.New(registryserver.Config{}))
	go func() { _ = server.Run(ctx) }()
	return server.Addr().String()
}

func orPanic[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
