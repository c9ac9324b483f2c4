// Package daemon has what all long-running commands of Shoal share: common flags, a configuration file, logs, metrics, a
// certificate, and the admin address with /metrics, /status, /healthz and /readyz.
//
// A command embeds Daemon in its flags. It works like this:
//
//	f.Register(cmd, "127.0.0.1:7070")                                           // when the command is created
//	err := f.LoadIdentity(ctx, certs.Identity{Role: certs.Tracker})             // when it runs
//	l, err := f.Bind(ctx, "tracker", f.Listen)
//	group.Go(func() error { return f.ServeAdmin(ctx, nil) })
//	group.Go(func() error { return f.RenewIdentity(ctx) })
//	group.Go(func() error { return f.Serve(ctx, l, f.ServerTLS(certs.Node), handler) })
package daemon

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net/http"
	"os"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/spf13/cobra"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/text/userinput"
	"github.com/shoal-project/shoal/internal/traffic/patience"
)

// Daemon is the common part of a long-running command.
type Daemon struct {
	Name string // of the component, such as "peer"; it is in every line of the log

	// Flags.
	Listen    string // IP:PORT
	Certs     string // folder with ca.crt, tls.crt and tls.key
	Plaintext bool   // no TLS
	Verbose   bool   // log at the level Debug
	admin     string
	metrics   string
	config    string
	pprof     bool
	issuer    issuerFlags

	// Log, Metrics and Slack are set before the command runs.
	Log     *slog.Logger
	Metrics *prometheus.Registry
	Slack   patience.Slack
	// Gatherer has the metrics of /metrics; nil means Metrics.
	Gatherer prometheus.Gatherer
	// Status returns what /status answers, as JSON; nil means that there is no /status.
	Status func() any

	bundle  *certs.Bundle  // nil with Plaintext
	renewer *certs.Renewer // nil if the certificate is renewed manually
}

// issuerFlags say where a daemon gets its certificate unless it is issued manually.
type issuerFlags struct {
	address, ca, token string
	cluster            string
}

func (f issuerFlags) authorities() ([]byte, error) {
	return userinput.ReadFile(f.ca, userinput.MaxSettings)
}

func (f issuerFlags) client() *certs.Issuer {
	return certs.NewIssuer(f.address, f.token, f.authorities)
}

// Register adds the flags of a daemon that serves other components of the region, and has a certificate for that.
func (d *Daemon) Register(cmd *cobra.Command, listen string) {
	f := cmd.Flags()
	f.StringVar(&d.issuer.address, "issuer", "", "address of the controller's --listen, https://HOST:PORT: get the certificate there, store it in --certs, and renew it")
	f.StringVar(&d.issuer.ca, "issuer-ca", "/var/run/shoal/ca/ca.crt", "with --issuer: file of the trusted certificate authorities (from the ConfigMap shoal-ca)")
	f.StringVar(&d.issuer.token, "issuer-token", "/var/run/shoal/token/token", "with --issuer: file of the Pod's ServiceAccount token for the audience shoal.dev")
	f.StringVar(&d.issuer.cluster, "cluster-name", "", "with --issuer: name of this cluster at the issuer; a certificate for another name is replaced")
	f.StringVar(&d.Listen, "listen", listen, "IP:PORT to listen on; port 0 chooses a free port, which is logged")
	f.StringVar(&d.Certs, "certs", "", "folder with ca.crt, tls.crt and tls.key (shoal certs issue); changed files are read again")
	f.BoolVar(&d.Plaintext, "plaintext", false, "use no TLS, and serve everybody: only for tests")
	cmd.MarkFlagsMutuallyExclusive("certs", "plaintext")
	cmd.MarkFlagsMutuallyExclusive("issuer", "plaintext")
	d.RegisterBasics(cmd)
}

// RegisterBasics adds the flags of every daemon, and creates Log and Metrics before the command runs.
func (d *Daemon) RegisterBasics(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&d.admin, "admin", "127.0.0.1:0", "IP:PORT of /metrics, /healthz, /readyz and a peer's /status, without TLS")
	f.StringVar(&d.metrics, "metrics", "", "IP:PORT that serves only /metrics, without TLS, for a Prometheus on another machine (default: off)")
	f.StringVar(&d.config, "config", "", "YAML file with values of flags, by the names of the flags")
	f.BoolVar(&d.pprof, "pprof", false, "serve /debug/pprof (CPU and memory profiles) on --admin")
	f.BoolVar(&d.Verbose, "verbose", false, "also log single requests and the messages of libraries")
	cmd.Long += `

Each flag can also be set by the environment variable SHOAL_<FLAG>, or in the file of --config. The command line has
precedence over the environment, and the environment over the file. After SIGTERM, current requests can finish.`
	cmd.PreRunE = func(cmd *cobra.Command, _ []string) error { return d.Prepare(cmd) }
}

// Prepare reads the settings that are not on the command line, and creates Log and Metrics.
func (d *Daemon) Prepare(cmd *cobra.Command) error {
	if err := refuseRetiredVariables(d.Name, os.LookupEnv); err != nil {
		return err
	}
	if err := readSettings(cmd.Flags(), os.LookupEnv); err != nil {
		return err
	}
	level := slog.LevelInfo
	if d.Verbose {
		level = slog.LevelDebug
	}
	lines := slog.NewJSONHandler(cmd.ErrOrStderr(), &slog.HandlerOptions{Level: level})
	d.Log = slog.New(calmStop{lines, cmd.Context()}).With("component", d.Name)
	d.Metrics = prometheus.NewRegistry()
	d.Metrics.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return d.readSlack()
}

func (d *Daemon) readSlack() (err error) {
	d.Slack, err = patience.ParseSlack(os.Getenv(patience.Variable))
	if d.Slack != (patience.Slack{}) {
		d.Log.Warn("lost nodes are noticed late: a variable for tests is set", "name", patience.Variable)
	}
	return err
}

// LoadIdentity loads the certificate. With --issuer, it first gets one for self.
func (d *Daemon) LoadIdentity(ctx context.Context, self certs.Identity) error {
	switch {
	case d.Plaintext:
		d.Log.Warn("TLS is off: everybody who can connect to the port is served")
		return nil
	case d.Certs == "":
		return errors.New("no certificates: give --certs DIR (shoal certs issue creates one), or --plaintext for a test")
	case d.issuer.address == "":
		return d.loadBundle(func() (*certs.Bundle, error) { return certs.Load(d.Certs) })
	}
	self.Cluster = d.issuer.cluster
	return d.LoadRenewed(ctx, self, d.issuer.authorities, d.issuer.client().Sign)
}

// LoadNodeIdentity is LoadIdentity for a peer, which has work to do without a certificate. With --issuer, it does not
// wait: connections fail until RenewIdentity has got a valid certificate. The caller runs the Follower. It is nil
// without --issuer.
func (d *Daemon) LoadNodeIdentity(ctx context.Context, name string) (*certs.SettingsFollower, error) {
	self := certs.Identity{Role: certs.Node, Name: name, Cluster: d.issuer.cluster}
	if d.issuer.address == "" || d.Certs == "" {
		return nil, d.LoadIdentity(ctx, self)
	}
	issuer := d.issuer.client()
	d.renewer = &certs.Renewer{Dir: d.Certs, Identity: self, Authorities: d.issuer.authorities, Request: issuer.Sign, Log: d.Log}
	settings := &certs.SettingsFollower{
		Dir: d.Certs, Authorities: d.issuer.authorities, Log: d.Log,
		Request: func(ctx context.Context) ([]byte, error) { return issuer.Get(ctx, certs.NodeSettingsPath) },
	}
	settings.Load()
	return settings, d.useBundle(d.renewer.Expect())
}

// LoadRenewed loads a certificate for the identity self. If there is no valid one yet, it calls request to get one.
// RenewIdentity later renews the certificate with the same function.
func (d *Daemon) LoadRenewed(ctx context.Context, self certs.Identity, authorities func() ([]byte, error), request func(ctx context.Context, csr []byte) ([]byte, error)) error {
	d.renewer = &certs.Renewer{Dir: d.Certs, Identity: self, Authorities: authorities, Request: request, Log: d.Log}
	if err := d.renewer.First(ctx); err != nil {
		return err
	}
	return d.loadBundle(d.renewer.Load)
}

func (d *Daemon) loadBundle(load func() (*certs.Bundle, error)) error {
	bundle, err := load()
	if err != nil {
		return err
	}
	return d.useBundle(bundle)
}

func (d *Daemon) useBundle(bundle *certs.Bundle) error {
	d.bundle = bundle
	expiry := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "shoal_certificate_expiry_timestamp_seconds", Help: "When the certificate of this process expires, in seconds since 1970.",
	}, func() float64 { return float64(d.bundle.Expiry().Unix()) })
	overdue := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "shoal_certificate_overdue", Help: "1 if less than a quarter of the life of this process's certificate is left, else 0.",
	}, func() float64 {
		if d.bundle.Overdue(time.Now()) {
			return 1
		}
		return 0
	})
	return errors.Join(d.Metrics.Register(expiry), d.Metrics.Register(overdue))
}

// RenewIdentity renews the certificate until ctx ends, if it comes from an issuer.
func (d *Daemon) RenewIdentity(ctx context.Context) error {
	if d.renewer == nil {
		return nil
	}
	return d.renewer.Run(ctx)
}

// Bundle returns the certificate, nil with --plaintext.
func (d *Daemon) Bundle() *certs.Bundle { return d.bundle }

// ServerTLS returns the configuration of a listener that admits only clients with one of the roles. It is nil with
// --plaintext.
func (d *Daemon) ServerTLS(roles ...certs.Role) *tls.Config {
	if d.bundle == nil {
		return nil
	}
	return d.bundle.Server(roles...)
}

// ClientTLS returns the configuration for connections to servers with one of the roles. It is nil with --plaintext.
func (d *Daemon) ClientTLS(roles ...certs.Role) *tls.Config {
	if d.bundle == nil {
		return nil
	}
	return d.bundle.Client(roles...)
}

// Identify returns a function that reads the caller's identity from a request. It is nil with --plaintext.
func (d *Daemon) Identify() func(*http.Request) (certs.Identity, bool) {
	if d.bundle == nil {
		return nil
	}
	return certs.From
}
