// Package browser drives a headless Chromium through chromedriver and the W3C WebDriver protocol. The tests of the web page
// use it. A command that fails ends the test.
package browser

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// Keys for Press.
const Tab, Enter = "\uE004", "\uE007"

// Browser is a window.
type Browser struct {
	t       testing.TB
	session string // URL
}

// object is the JSON of a command.
type object = map[string]any

// Start opens a window of 1280 by 800 pixels until the test ends. It skips the test unless make has set SHOAL_BROWSER.
func Start(t testing.TB) *Browser {
	t.Helper()
	if os.Getenv("SHOAL_BROWSER") == "" {
		t.Skip("it needs Chromium: run make test-page")
	}
	chromium, err := exec.LookPath("chromium")
	if err != nil {
		t.Fatal(err)
	}
	flags := []string{
		"--headless", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking", "--disable-component-update",
		"--disable-sync", "--no-proxy-server", "--user-data-dir=" + t.TempDir(),
		"--host-resolver-rules=MAP *.test 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1", // no internet, and other sites on this machine
	}
	if os.Geteuid() == 0 {
		flags = append(flags, "--no-sandbox") // Chromium refuses root otherwise
	}
	b := &Browser{t: t, session: startDriver(t) + "/session"}
	created := call[struct{ SessionID string }](b, http.MethodPost, "", object{"capabilities": object{"alwaysMatch": object{
		"goog:chromeOptions": object{"binary": chromium, "args": flags}, "goog:loggingPrefs": object{"browser": "SEVERE"},
	}}})
	b.session += "/" + created.SessionID
	t.Cleanup(func() { call[json.RawMessage](b, http.MethodDelete, "", nil) })
	b.Resize(1280, 800)
	return b
}

// startDriver returns the address of a new chromedriver.
func startDriver(t testing.TB) string {
	t.Helper()
	driver := exec.Command("chromedriver", "--port=0") //nolint:noctx // it has to outlive the test's context, to close the window
	driver.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	out, err := driver.StdoutPipe()
	if err == nil {
		err = driver.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = syscall.Kill(-driver.Process.Pid, syscall.SIGKILL)
		_ = driver.Wait() // it was killed
	})
	defer time.AfterFunc(wait.Patience, func() { out.Close() }).Stop() // ends the scan
	started := regexp.MustCompile(`successfully on port (\d+)`)
	for lines := bufio.NewScanner(out); lines.Scan(); {
		if m := started.FindStringSubmatch(lines.Text()); m != nil {
			return "http://127.0.0.1:" + m[1]
		}
	}
	t.Fatal("chromedriver has not started")
	return ""
}

func call[T any](b *Browser, method, path string, body object) T {
	b.t.Helper()
	must := func(err error) {
		b.t.Helper()
		if err != nil {
			b.t.Fatalf("%s %s: %v", method, path, err)
		}
	}
	raw, err := json.Marshal(body)
	must(err)
	if body == nil {
		raw = nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), wait.Patience)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, method, b.session+path, bytes.NewReader(raw))
	must(err)
	response, err := http.DefaultClient.Do(request)
	must(err)
	defer response.Body.Close()
	raw, err = io.ReadAll(response.Body)
	must(err)
	if response.StatusCode != http.StatusOK {
		b.t.Fatalf("%s %s: %.600s", method, path, raw)
	}
	var answer struct{ Value T }
	must(json.Unmarshal(raw, &answer))
	return answer.Value
}

// In returns the same window for a subtest.
func (b *Browser) In(t testing.TB) *Browser { return &Browser{t, b.session} }

// Open loads a page.
func (b *Browser) Open(url string) {
	b.t.Helper()
	call[json.RawMessage](b, http.MethodPost, "/url", object{"url": url})
}

// Eval returns the value of a JavaScript expression, which may use await. It finds args in `arguments`.
func Eval[T any](b *Browser, expression string, args ...string) T {
	b.t.Helper()
	script := "return (async () => (" + expression + "))()"
	return call[T](b, http.MethodPost, "/execute/sync", object{"script": script, "args": append([]string{}, args...)})
}

// Text returns the visible text of the elements that match a selector, with single spaces.
func (b *Browser) Text(selector string) string {
	b.t.Helper()
	text := Eval[string](b, `Array.from(document.querySelectorAll(arguments[0]), e => e.innerText).join(" ")`, selector)
	return strings.Join(strings.Fields(text), " ")
}

// Until waits until check returns nil.
func (b *Browser) Until(check func() error) {
	b.t.Helper()
	err := wait.PollEvery(b.t.Context(), 100*time.Millisecond, func(context.Context) error { return check() })
	if err != nil {
		b.t.Fatalf("%v\nThe page says: %.3000s", err, b.Text("body"))
	}
}

type missingText struct{ selector, want string }

func (m missingText) Error() string { return m.selector + " does not show: " + m.want }

// Shows waits until the elements of a selector show all texts at the same time.
func (b *Browser) Shows(selector string, texts ...string) {
	b.t.Helper()
	b.Until(func() error {
		shown := b.Text(selector)
		for _, want := range texts {
			if !strings.Contains(shown, want) {
				return missingText{selector, want}
			}
		}
		return nil
	})
}

// Press types keys.
func (b *Browser) Press(keys string) {
	b.t.Helper()
	var actions []object
	for _, key := range keys {
		actions = append(actions, object{"type": "keyDown", "value": string(key)}, object{"type": "keyUp", "value": string(key)})
	}
	call[json.RawMessage](b, http.MethodPost, "/actions", object{"actions": []object{{"type": "key", "id": "keyboard", "actions": actions}}})
}

func (b *Browser) emulate(command string, params object) {
	b.t.Helper()
	call[json.RawMessage](b, http.MethodPost, "/goog/cdp/execute", object{"cmd": "Emulation." + command, "params": params})
}

// Resize sets the size of the page in pixels.
func (b *Browser) Resize(width, height int) {
	b.t.Helper()
	b.emulate("setDeviceMetricsOverride", object{"width": width, "height": height, "deviceScaleFactor": 1, "mobile": false})
}

// SetScheme makes the user prefer light or dark.
func (b *Browser) SetScheme(scheme string) {
	b.t.Helper()
	b.emulate("setEmulatedMedia", object{"features": []object{{"name": "prefers-color-scheme", "value": scheme}}})
}

// Screenshot returns a PNG of the whole page at this width. The window has its first size afterwards.
func (b *Browser) Screenshot(width int) []byte {
	b.t.Helper()
	b.Resize(width, 300)
	b.Resize(width, Eval[int](b, "document.documentElement.scrollHeight"))
	defer b.Resize(1280, 800)
	return call[[]byte](b, http.MethodGet, "/screenshot", nil)
}

// Photograph writes pictures of the page to the folder SHOAL_SCREENSHOTS, if that is set: dark, light and narrow.
func (b *Browser) Photograph(name string) {
	b.t.Helper()
	dir := os.Getenv("SHOAL_SCREENSHOTS")
	if dir == "" {
		return
	}
	for _, picture := range []struct {
		suffix, scheme string
		width          int
	}{{"dark", "dark", 1280}, {"light", "light", 1280}, {"narrow", "light", 390}} {
		b.SetScheme(picture.scheme)
		if err := os.WriteFile(filepath.Join(dir, name+"-"+picture.suffix+".png"), b.Screenshot(picture.width), 0o644); err != nil {
			b.t.Fatal(err)
		}
	}
}

// Errors returns the errors of the console since the last call, such as exceptions and refused requests.
func (b *Browser) Errors() (all []string) {
	b.t.Helper()
	for _, entry := range call[[]struct{ Message string }](b, http.MethodPost, "/se/log", object{"type": "browser"}) {
		all = append(all, entry.Message)
	}
	return all
}

// ServePage starts a command that prints the address of Shoal's page, and returns that. The command is killed when the test
// ends.
func ServePage(t testing.TB, cmd *exec.Cmd) (url string) {
	t.Helper()
	out, in, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	cmd.Stdout, cmd.Stderr = in, in
	err = cmd.Start()
	in.Close()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Kill() // it may have ended
		_ = cmd.Wait()
		out.Close()
	})
	var printed strings.Builder
	for lines := bufio.NewScanner(out); lines.Scan(); {
		if url, ok := strings.CutPrefix(lines.Text(), "The page is at "); ok {
			go func() { _, _ = io.Copy(io.Discard, out) }()
			return url
		}
		printed.WriteString(lines.Text() + "\n")
	}
	t.Fatalf("%v has printed no address:\n%s", cmd.Args, &printed)
	return ""
}
