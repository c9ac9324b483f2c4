// Package site tests the result of make site.
package site

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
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

// TestSearch: a user types the message of a waiting Pod, and the first result has its remedy.
func TestSearch(t *testing.T) {
	b, address := open(t)
	b.Resize(1400, 900)
	b.Open(address)
	b.Press("/")
	b.Shows(".md-search-result__meta", "Type to start searching") // its index has been read
	b.Press("the disk of this node has no room")
	b.Shows(".md-search-result__item", "Find out why a Pod waits", "Free as much as the message says")
	b.Open(browser.Eval[string](b, `document.querySelector(".md-search-result__link[href*='#']").href`))
	b.Shows(":target", "Free as much as the message says")
}

// TestPagesFit: on a wide and a narrow screen, no page is wider than the window, and diagrams are drawn.
func TestPagesFit(t *testing.T) {
	b, address := open(t)
	for _, width := range []int{1400, 390} {
		for page, diagrams := range map[string]int{"index": 0, "vllm": 0, "concepts": 2, "waiting-pods": 0} {
			b.Resize(width, 900)
			b.Open(address + "/" + page + ".html")
			b.Until(func() error {
				if drawn := browser.Eval[int](b, `[...document.querySelectorAll("div.mermaid")].filter(d => d.offsetHeight > 50).length`); drawn < diagrams {
					return fmt.Errorf("%s has %d diagrams", page, drawn)
				}
				return nil
			})
			if wide := browser.Eval[int](b, "document.documentElement.scrollWidth"); wide > width {
				t.Errorf("%s needs %d pixels of %d", page, wide, width)
			}
			if dir := os.Getenv("SHOAL_SCREENSHOTS"); dir != "" {
				if err := os.WriteFile(filepath.Join(dir, fmt.Sprintf("%s-%d.png", page, width)), b.Screenshot(width), 0o644); err != nil {
					t.Fatal(err)
				}
			}
		}
	}
}
