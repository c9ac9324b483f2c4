// Package site tests the result of make site.
package site

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/testkit/browser"
)

func siteFolder(t *testing.T) string {
	t.Helper()
	if os.Getenv("SHOAL_SITE") == "" {
		t.Skip("run make test-site")
	}
	return os.Getenv("SHOAL_SITE")
}

func open(t *testing.T) (b *browser.Browser, address string) {
	t.Helper()
	server := httptest.NewServer(http.FileServer(http.Dir(siteFolder(t))))
	t.Cleanup(server.Close)
	return browser.Start(t), server.URL
}

// search returns a window that shows the results for some words.
func search(t *testing.T, words string) *browser.Browser {
	t.Helper()
	b, address := open(t)
	b.Resize(1400, 900)
	b.Open(address)
	b.Press("/")
	b.Shows(".md-search-result__meta", "Type to start searching") // its index has been read
	b.Press(words)
	return b
}

// TestSearch: a user types the message of a waiting Pod, and the first result has its remedy.
func TestSearch(t *testing.T) {
	b := search(t, "the disk of this node has no room")
	b.Shows(".md-search-result__item", "Find out why a Pod waits", "Free as much as the message says")
	b.Open(browser.Eval[string](b, `document.querySelector(".md-search-result__link[href*='#']").href`))
	b.Shows(":target", "Free as much as the message says")
}

// TestSearchForState: a user types what kubectl shows for a Pod that waits.
func TestSearchForState(t *testing.T) {
	for _, state := range []string{"Pending", "ContainerCreating"} {
		search(t, state).Shows(".md-search-result__item:first-child", "Find out why a Pod waits")
	}
}

// TestCopyButtons: of a block with prompts, the button copies whole commands and nothing else.
func TestCopyButtons(t *testing.T) {
	b, address := open(t)
	b.Open(address + "/walk-through.html")
	const copied = `await new Promise(resolve => {
		const block = [...document.querySelectorAll(".highlight")]
			.find(h => h.innerText.includes(arguments[0]))
		document.execCommand = () => resolve(document.activeElement.value)
		block.querySelector("[data-clipboard-target]").click()
	})`
	for name, tc := range map[string]struct{ begins, has, output string }{
		"continued lines": {
			begins: "kubectl --context hangzhou create secret generic access \\\n",
			has:    `"$READER_SECRET"` + "\nkubectl --context hangzhou create secret docker-registry",
			output: "secret/access created",
		},
		"a loop": {
			begins: "for c in hangzhou beijing; do\n",
			has:    "model-3.safetensors\n  done",
			output: "deployment.apps/server created",
		},
	} {
		got := browser.Eval[string](b, copied, tc.output)
		isWhole := strings.HasPrefix(got, tc.begins) && strings.Contains(got, tc.has)
		if !isWhole || strings.Contains(got, tc.output) {
			t.Errorf("%s: the button copies\n%s", name, got)
		}
	}
}

// TestNoPromptIsCopied: each block with a prompt on any page names the text for its button.
func TestNoPromptIsCopied(t *testing.T) {
	b, address := open(t)
	b.Open(address)
	pages, err := filepath.Glob(filepath.Join(siteFolder(t), "*.html"))
	if err != nil || len(pages) == 0 {
		t.Fatal("no pages: ", err)
	}
	for _, page := range pages {
		const withPrompt = `[...new DOMParser()
			.parseFromString(await (await fetch(arguments[0])).text(), "text/html")
			.querySelectorAll("pre > code")]
			.map(code => code.closest("[data-copy]")?.dataset.copy ?? code.textContent)
			.filter(text => /^\$ /m.test(text))`
		if blocks := browser.Eval[[]string](b, withPrompt, filepath.Base(page)); len(blocks) > 0 {
			t.Errorf("%s copies %q", filepath.Base(page), blocks)
		}
	}
}

// TestModes: a dark page can be switched to light, and its pictures are light in any case.
func TestModes(t *testing.T) {
	b, address := open(t)
	b.SetScheme("dark")
	b.Open(address + "/concepts.html")
	const mode = `document.body.dataset.mdColorScheme`
	const behind = `getComputedStyle(document.querySelector(".picture")).backgroundColor`
	if got := browser.Eval[string](b, mode+`+ " " +`+behind); got != "slate rgb(255, 255, 255)" {
		t.Errorf("the mode and the background of a diagram are %s", got)
	}
	const click = `(document.querySelector("[title='Switch to light mode']").click(), ` + mode + `)`
	b.Until(func() error {
		if got := browser.Eval[string](b, click); got != "default" {
			return fmt.Errorf("the mode is %s", got)
		}
		return nil
	})
}

// TestPagesFit: on a wide and a narrow screen, no page is wider than the window, and its pictures
// keep a legible size. No page asks another host.
func TestPagesFit(t *testing.T) {
	b, address := open(t)
	b.SetScheme("dark")
	pictures := map[string]int{
		"index": 0, "vllm": 0, "concepts": 2, "waiting-pods": 0, "architecture": 1, "performance": 1,
	}
	const legible = `[...document.querySelectorAll(".picture div.mermaid, .picture img")]
		.filter(p => p.offsetHeight > 50 && p.offsetWidth > 600).length`
	for _, width := range []int{1400, 390} {
		for page, want := range pictures {
			b.Resize(width, 900)
			b.Open(address + "/" + page + ".html")
			b.Until(func() error {
				if drawn := browser.Eval[int](b, legible); drawn != want {
					return fmt.Errorf("%s has %d legible pictures at %d pixels", page, drawn, width)
				}
				return nil
			})
			if wide := browser.Eval[int](b, "document.documentElement.scrollWidth"); wide > width {
				t.Errorf("%s needs %d pixels of %d", page, wide, width)
			}
			if dir := os.Getenv("SHOAL_SCREENSHOTS"); dir != "" {
				file := filepath.Join(dir, fmt.Sprintf("%s-%d.png", page, width))
				if err := os.WriteFile(file, b.Screenshot(width), 0o644); err != nil {
					t.Fatal(err)
				}
			}
		}
	}
	if failed := b.Errors(); len(failed) > 0 { // the browser resolves no other host
		t.Errorf("the console has %q", failed)
	}
}
