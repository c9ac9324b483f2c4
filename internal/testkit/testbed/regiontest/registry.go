package regiontest

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/spf13/cobra"

	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/testbed/program"
)

// StartRegistry runs a registry in this process until stop is called.
func StartRegistry(
	ctx context.Context, cfg registryserver.Config,
) (server *registryserver.Server, stop func() error, err error) {
	if server, err = registryserver.New(cfg); err != nil {
		return nil, nil, err
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	ended := make(chan error, 1)
	go func() { ended <- server.Run(ctx) }()
	return server, func() error {
		cancel()
		return <-ended
	}, nil
}

// NewRegistry prepares a registry as a process, with its content in dir. self is a program that has
// RegistryCommand. /sent on its admin address answers how many bytes of bodies it has sent.
func (r *Region) NewRegistry(self, dir string) *Daemon {
	d := r.add(&Daemon{Name: "registry", listener: "registry", port: "5000"}, "registry", dir)
	d.Command = []string{self}
	return d
}

// RegistryCommand returns the hidden command that NewRegistry runs.
func RegistryCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "registry DIR", Hidden: true, Args: cobra.ExactArgs(1)}
	addr := cmd.Flags().String("listen", "127.0.0.1:0", "address of the registry")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return serveRegistry(cmd.Context(), args[0], *addr)
	}
	return cmd
}

func serveRegistry(ctx context.Context, dir, addr string) error {
	l, err := program.Listen(ctx, "registry", addr)
	if err != nil {
		return err
	}
	s, err := registryserver.New(registryserver.Config{Dir: dir, Listener: l})
	if err != nil {
		return err
	}
	mux := http.NewServeMux()
	mux.HandleFunc("/sent", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, s.SentTotal()) })
	admin := &http.Server{Handler: mux, ReadHeaderTimeout: time.Minute}
	al, err := program.Listen(ctx, "admin", "127.0.0.1:0")
	if err != nil {
		return err
	}
	go func() { _ = admin.Serve(al) }()
	defer func() { _ = admin.Close() }()
	return s.Run(ctx)
}
