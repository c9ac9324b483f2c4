// Package dashboard is the web page of shoal dashboard and shoal demo --open. It shows where each model is, what holds it
// back, and which disk fills next.
//
// The server renders the page, with the sentences of package distribution and package nodeview. A small script fetches it
// again every second. All files are embedded. The page changes nothing, and only whoever knows its address can read it.
package dashboard

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/subtle"
	"embed"
	"fmt"
	"html/template"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"time"

	"github.com/shoal-project/shoal/cmd/shoal/internal/httpserver"
	"github.com/shoal-project/shoal/internal/kube/nodeview"
	"github.com/shoal-project/shoal/internal/text/words"
)

//go:embed files
var files embed.FS

// Config configures a page.
type Config struct {
	// Listen is a loopback IP:PORT. Port 0 chooses a free one.
	Listen string
	// Title names what the page shows, such as the context of the kubeconfig.
	Title string
	// Read returns what the page shows. It is called for each request.
	Read Source
}

// Page is a page that listens.
type Page struct {
	cfg      Config
	listener net.Listener
	// secret is the first part of each path. Other users of the machine, and web sites, can connect to the port.
	secret   string
	template *template.Template
}

// Listen opens the port. The caller must call Serve.
func Listen(ctx context.Context, cfg Config) (*Page, error) {
	if host, _, err := net.SplitHostPort(cfg.Listen); err != nil || !isLoopback(host) {
		return nil, fmt.Errorf("--listen %q: want a loopback IP:PORT, such as 127.0.0.1:8080, because the page has no TLS. "+
			"From another machine, use ssh -L", cfg.Listen)
	}
	funcs := template.FuncMap{"bytes": words.Bytes, "received": nodeview.ReceivedText}
	parsed, err := template.New("page.html").Funcs(funcs).ParseFS(files, "files/page.html")
	if err != nil {
		return nil, err
	}
	l, err := (&net.ListenConfig{}).Listen(ctx, "tcp", cfg.Listen)
	if err != nil {
		return nil, err
	}
	return &Page{cfg: cfg, listener: l, secret: rand.Text(), template: parsed}, nil
}

// URL returns the address of the page.
func (p *Page) URL() string { return "http://" + p.listener.Addr().String() + "/" + p.secret + "/" }

// Announce prints the address. With open, it also shows the page in a browser.
func (p *Page) Announce(out io.Writer, open bool) {
	fmt.Fprintln(out, "The page is at", p.URL())
	if !open {
		return
	}
	if err := openBrowser(p.URL()); err != nil {
		fmt.Fprintf(out, "Open it in your browser: none could be started (%v).\n", err)
	}
}

// Serve answers requests until ctx ends.
func (p *Page) Serve(ctx context.Context) error {
	return httpserver.Serve(ctx, p.listener, httpserver.Config{Handler: p, Logger: slog.New(slog.DiscardHandler)}, 0)
}

// policy allows the page's own files and nothing else. Even markup that escaped the template could run no script.
const policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"form-action 'self'; base-uri 'none'; frame-ancestors 'none'"

// ServeHTTP implements http.Handler.
func (p *Page) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	for name, value := range map[string]string{
		"Content-Security-Policy": policy, "Cross-Origin-Resource-Policy": "same-origin", "Cross-Origin-Opener-Policy": "same-origin",
		"X-Content-Type-Options": "nosniff", "Referrer-Policy": "no-referrer", "Cache-Control": "no-store",
	} {
		w.Header().Set(name, value)
	}
	secret, file, ok := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
	switch {
	case !isOwnHost(r.Host) || subtle.ConstantTimeCompare([]byte(secret), []byte(p.secret)) != 1:
		http.Error(w, "use the whole address that the command has printed", http.StatusForbidden)
	case r.Method != http.MethodGet && r.Method != http.MethodHead:
		w.Header().Set("Allow", "GET, HEAD")
		http.Error(w, "the page is read-only", http.StatusMethodNotAllowed)
	case !ok:
		http.Redirect(w, r, "/"+p.secret+"/", http.StatusFound)
	case file == "":
		p.render(w, r)
	case file == "page.css" || file == "page.js" || file == "icon.svg":
		http.ServeFileFS(w, r, files, "files/"+file)
	default:
		http.NotFound(w, r)
	}
}

func (p *Page) render(w http.ResponseWriter, r *http.Request) {
	v := newView(p.cfg.Title, p.cfg.Read(r.Context()), parseChoice(r.URL.Query()), time.Now())
	var text bytes.Buffer
	if err := p.template.Execute(&text, v); err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	_, _ = text.WriteTo(w) // fails only if the browser is gone
}

// isOwnHost refuses the name of a web site that resolves to this machine (DNS rebinding). Any port is fine: a tunnel may
// change it.
func isOwnHost(hostPort string) bool {
	host, _, err := net.SplitHostPort(hostPort)
	if err != nil {
		host = strings.Trim(hostPort, "[]")
	}
	return isLoopback(host)
}

func isLoopback(host string) bool {
	ip, err := netip.ParseAddr(host)
	return host == "localhost" || err == nil && ip.IsLoopback()
}
