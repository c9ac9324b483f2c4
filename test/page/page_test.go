package page

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/testkit/browser"
	"github.com/shoal-project/shoal/tracker/wire"
)

// TestDemo: shoal demo --open starts a browser, and the page follows the real transfer.
func TestDemo(t *testing.T) {
	b := browser.Start(t)
	opener, opened := filepath.Join(t.TempDir(), "browser"), filepath.Join(t.TempDir(), "url")
	must(t, os.WriteFile(opener, []byte("#!/bin/sh\nprintf %s \"$1\" >'"+opened+"'\n"), 0o700))
	demo := shoal(t.Context(), "demo", "--open", "--nodes=3", "--size=48MiB", "--uplink=4MiB", "--dir="+filepath.Join(t.TempDir(), "demo"))
	demo.Env = append(os.Environ(), "BROWSER="+opener)
	url := browser.ServePage(t, demo)
	b.Open(url)
	b.Shows("#transfers", "node-1 demo v1", "iB of 48", "iB/s", "from peers")
	b.Shows("#models", "demo v2 Ready", "3 of 3 nodes have v2.", "from the registry", "from peers")
	if got, err := os.ReadFile(opened); string(got) != url {
		t.Errorf("the browser was started with %q (%v), want %s", got, err, url)
	}
	if all := b.Errors(); len(all) > 0 {
		t.Errorf("the console has errors: %q", all)
	}
}

// TestMarkupStaysText puts markup into every text that comes from outside, both before the page is loaded and afterwards.
func TestMarkupStaysText(t *testing.T) {
	b := browser.Start(t)
	markup := func(what string) string {
		return `"'></td></main><img id=injected src=x onerror="window.injected=1"><script>window.injected=1</script>` + what
	}
	r := newRegion(t, markup("model"))
	for round := range 2 {
		suffix := fmt.Sprint("-", round)
		node := r.progress(0, 0)
		node.Node, node.Problems = markup("node"+suffix), []wire.Problem{{Reason: "Other" + suffix, Message: markup("problem" + suffix)}}
		node.Models[0].State, node.Models[0].Error = "Failed", markup("error"+suffix)
		mirror := wire.Progress{Node: wire.MirrorName, Models: node.Models}
		must(t, errors.Join(r.Control.Report(t.Context(), node), r.Control.Report(t.Context(), mirror)))
		if round == 0 {
			b.Open(r.url)
			b.Open(browser.Eval[string](b, `document.querySelector("#models a").href`))
		}
		b.Shows("#way", markup("model"), markup("error"+suffix))
		b.Shows("#transfers", markup("node"+suffix), markup("error"+suffix))
		b.Shows("#notices", markup("problem"+suffix))
		if browser.Eval[bool](b, `"injected" in window || document.querySelectorAll("main img, main script").length > 0`) {
			t.Fatal("markup has become an element")
		}
	}
}

// TestOtherSite gives another site even the secret address.
func TestOtherSite(t *testing.T) {
	b := browser.Start(t)
	r := newRegion(t, "secret-model")
	other := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "<!DOCTYPE html><p>other") }))
	defer other.Close()
	b.Open(other.URL) // another port is another origin, and no rule about local networks protects the page
	for how, script := range map[string]string{
		"fetch":   `await fetch(arguments[0]).then(r => r.text(), () => "refused")`,
		"no-cors": `await fetch(arguments[0], {mode: "no-cors"}).then(r => r.type, () => "refused")`,
		"frame": `await new Promise(done => document.body.append(Object.assign(document.createElement("iframe"),
			{src: arguments[0], onload: e => done(e.target.contentDocument?.body.innerText ?? "refused")})))`,
		"script": `await new Promise(done => document.body.append(Object.assign(document.createElement("script"),
			{src: arguments[0] + "page.js", onload: () => done("loaded"), onerror: () => done("refused")})))`,
	} {
		if got := browser.Eval[string](b, script, r.url); got != "refused" {
			t.Errorf("by %s, the other site gets: %.200s", how, got)
		}
	}
	if console := strings.Join(b.Errors(), "\n"); !strings.Contains(console, "frame-ancestors") {
		t.Errorf("the page can be shown in a frame: %s", console)
	}
	// A name that resolves to this machine, and a guess without the secret.
	for _, url := range []string{strings.Replace(r.url, "127.0.0.1", "rebound.test", 1), r.url[:strings.LastIndex(r.url[:len(r.url)-1], "/")+1]} {
		b.Open(url)
		if text := b.Text("body"); !strings.Contains(text, "use the whole address") {
			t.Errorf("%s shows: %s", url, text)
		}
	}
	b.Open(r.url)
	b.Shows("#models", "secret-model")
}

// TestLostConnection: old numbers disappear, whichever part hangs or ends.
func TestLostConnection(t *testing.T) {
	b := browser.Start(t)
	r := newRegion(t, "a", "b")
	works := func() {
		t.Helper()
		r.reportAll(t, 2)
		b.Shows("body", "Live", "node-001", "1GiB of 16GiB")
	}
	says := func(text string) {
		t.Helper()
		b.Shows("body", text)
		if shown := b.Text("body"); strings.Contains(shown, "node-001") || strings.Contains(shown, "GiB") {
			t.Errorf("old numbers are still there: %s", shown)
		}
	}
	b.Open(r.url)
	for pid, text := range map[int]string{r.Tracker.Pid(): "tracker does not answer", r.dashboard.Process.Pid: "Connection lost"} {
		works()
		must(t, syscall.Kill(pid, syscall.SIGSTOP))
		says(text)
		must(t, syscall.Kill(pid, syscall.SIGCONT))
	}
	works()
	must(t, r.dashboard.Process.Kill())
	says("the command that serves this page does not answer")
}

// TestLargeRegion uses the page of 50 models on 1,000 nodes with a keyboard, in a narrow window, and in the dark.
func TestLargeRegion(t *testing.T) {
	b := browser.Start(t)
	r := newLargeRegion(t)
	r.reportAll(t, largeNodes)
	var further atomic.Int64 // bytes of node-030
	ctx, stop := context.WithCancel(t.Context())
	var nodes sync.WaitGroup
	defer nodes.Wait()
	defer stop()
	nodes.Go(func() { // on a slow machine, the nodes would otherwise be silent before the last key is pressed
		for range concurrent.Ticks(ctx, 5*time.Second, nil) {
			for node := range largeNodes {
				bytes := int64(gib)
				if node == 30 {
					bytes += further.Load()
				}
				if err := r.Control.Report(ctx, r.progress(node, bytes)); err != nil && ctx.Err() == nil {
					t.Error(err)
				}
			}
		}
	})
	b.Open(r.url)
	b.Shows("body", "50 models, 1000 nodes", "1000 arriving", "Which disk fills next? node-999", "1 to 25 of 1000")
	if dir := os.Getenv("SHOAL_SCREENSHOTS"); dir != "" {
		must(t, os.WriteFile(filepath.Join(dir, "large.png"), b.Screenshot(1440), 0o644))
	}
	tabTo := func(selector string) {
		t.Helper()
		b.Until(func() error {
			if browser.Eval[bool](b, `document.activeElement.matches(arguments[0])`, selector) {
				return nil
			}
			b.Press(browser.Tab)
			return errors.New("Tab does not reach " + selector)
		})
	}
	tabTo("#models a")
	b.Press(browser.Enter)
	b.Shows("#way", "The way of default.model-00", "0 of 1000 nodes have 000000000000")
	tabTo("#nodes a[rel=next]")
	b.Press(browser.Enter)
	b.Shows("#nodes", "26 to 50 of 1000")

	// An update keeps the focus, and what the user has typed.
	tabTo("input[name=node]")
	b.Press("node-7")
	further.Store(7 * gib)
	b.Shows("#nodes", "node-030 ↓ 50%")
	b.Press("77" + browser.Enter)
	b.Shows("#transfers tbody", "node-777 default.model-00 000000000000 1GiB of 16GiB")
	if rows := browser.Eval[int](b, `document.querySelectorAll("#nodes tbody tr").length`); rows != 1 {
		t.Errorf("the filter leaves %d nodes", rows)
	}

	b.Resize(360, 700)
	for _, url := range []string{r.url, r.url + "?model=default.model-00"} {
		if b.Open(url); browser.Eval[bool](b, `document.documentElement.scrollWidth > innerWidth`) {
			t.Errorf("%s is wider than a narrow window", url)
		}
	}
	for scheme, want := range map[string]bool{"dark": true, "light": false} {
		b.SetScheme(scheme)
		if dark := browser.Eval[bool](b, `getComputedStyle(document.body).backgroundColor.match(/\d+/g).every(n => n < 64)`); dark != want {
			t.Errorf("with the scheme %s, the page is dark: %t", scheme, dark)
		}
	}
	if all := b.Errors(); len(all) > 0 {
		t.Errorf("the console has errors: %q", all)
	}
}
