package testbed

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"time"

	"github.com/shoal-project/shoal/internal/registryserver"
)

// ServeRegistry runs a registry with its content in dir. It logs its addresses like the programs of Shoal do. /sent on its admin
// address answers how many bytes of bodies it has sent.
func ServeRegistry(ctx context.Context, dir, addr string) error {
	l, err := (&net.ListenConfig{}).Listen(ctx, "tcp", addr)
	if err != nil {
		return err
	}
	s, err := registryserver.New(registryserver.Config{Dir: dir, Listener: l}) //nolint:contextcheck // Run gets it
	if err != nil {
		return err
	}
	fmt.Fprintf(os.Stderr, `{"msg":"listening","what":"registry","addr":%q}`+"\n", l.Addr())
	mux := http.NewServeMux()
	mux.HandleFunc("/sent", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, s.SentTotal()) })
	admin := &http.Server{Handler: mux, ReadHeaderTimeout: time.Minute}
	al, err := (&net.ListenConfig{}).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	fmt.Fprintf(os.Stderr, `{"msg":"listening","what":"admin","addr":%q}`+"\n", al.Addr())
	go func() { _ = admin.Serve(al) }()
	defer func() { _ = admin.Close() }()
	return s.Run(ctx)
}
