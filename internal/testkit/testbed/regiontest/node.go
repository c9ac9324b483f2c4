package regiontest

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/pelletier/go-toml/v2"

	"github.com/shoal-project/shoal/internal/testkit/probe"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/tracker/wire"
)

// ModelDir returns the folder in which a node makes a model available.
func (d *Daemon) ModelDir(name string) string { return filepath.Join(d.Dir, "models", "by-name", name) }

// Status returns what a node says about its models.
func (d *Daemon) Status(ctx context.Context) (status wire.Progress, err error) {
	raw, err := d.Get(ctx, "/status")
	if err == nil {
		err = json.Unmarshal(raw, &status)
	}
	return status, err
}

// AwaitModels waits until the nodes have logged that the models are ready. It sends no requests
// meanwhile, which would cost them CPU time. After each pause it measures their anonymous memory,
// and it returns the highest value in bytes.
func AwaitModels(ctx context.Context, pause time.Duration, models []string, nodes ...*Daemon) (int64, error) {
	var peak int64
	var late []*Daemon
	err := wait.PollEvery(ctx, pause, func(context.Context) error {
		late = nil
		for _, n := range nodes {
			memory, err := probe.AnonymousMemory(n.Pid())
			if err != nil {
				return wait.Final(fmt.Errorf("%s has ended: %w\n%s", n.Name, err, n.LastLines()))
			}
			peak = max(peak, memory)
			if _, ok := n.ReadyAfter(models); !ok {
				late = append(late, n)
			}
		}
		if len(late) > 0 {
			return errors.New("not all models are ready")
		}
		return nil
	})
	for _, n := range late {
		status, _ := n.Get(context.WithoutCancel(ctx), "/status") // without it, the log has to do
		err = errors.Join(err, fmt.Errorf("%s: %s\n%s", n.Name, status, n.LastLines()))
	}
	return peak, err
}

// ReadHosts returns how containerd reaches a node's endpoint, from a hosts.toml that the node wrote.
func ReadHosts(file string) (url string, transport *http.Transport, err error) {
	var hosts struct {
		Host map[string]struct {
			CA     string
			Client [][]string
		}
	}
	raw, err := os.ReadFile(file)
	if err == nil {
		err = toml.Unmarshal(raw, &hosts)
	}
	if err != nil || len(hosts.Host) != 1 {
		return "", nil, errors.Join(err, fmt.Errorf("%s does not name one host:\n%s", file, raw))
	}
	url = slices.Collect(maps.Keys(hosts.Host))[0]
	host := hosts.Host[url]
	authority, readErr := os.ReadFile(host.CA)
	cert, err := tls.LoadX509KeyPair(host.Client[0][0], host.Client[0][1])
	config := &tls.Config{RootCAs: x509.NewCertPool(), Certificates: []tls.Certificate{cert}}
	config.RootCAs.AppendCertsFromPEM(authority)
	return url, &http.Transport{TLSClientConfig: config}, errors.Join(readErr, err)
}
