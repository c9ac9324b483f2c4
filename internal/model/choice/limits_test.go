package choice

import (
	"errors"
	"strconv"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/source"
)

func TestListingsEnd(t *testing.T) {
	long := strings.Repeat("x", MaxName)
	for want, next := range map[string]func(c *Choice, i int) error{
		"more than 4096 bytes":      func(c *Choice, _ int) error { return c.Admit(long + "x") },
		"more than 256 bytes":       func(c *Choice, _ int) error { return c.Admit("a", long) },
		"more than 256 MiB":         func(c *Choice, _ int) error { return c.Admit(long) },
		"more than 4000000 files":   func(c *Choice, _ int) error { return c.Admit("a") },
		"more than 10000 pages":     func(c *Choice, i int) error { return c.AdmitPage(strconv.Itoa(i)) },
		ErrRepeatedPage.Error():     func(c *Choice, i int) error { return c.AdmitPage(strconv.Itoa(i % 3)) },
		"more than 600000 files":    func(c *Choice, _ int) error { c.AddFile("a"); return c.Admit("a") },
		"more than 1000000 folders": func(c *Choice, i int) error { c.AddFile(strconv.Itoa(i) + "/a/b/c/d"); return c.Admit("a") },
	} {
		c, err := ForRemote(source.Globs{}), errors.New("no limit")
		for i := range maxEntries + 1 {
			if failed := next(c, i); failed != nil {
				err = failed
				break
			}
		}
		if !strings.Contains(err.Error(), want) || len(err.Error()) > 400 {
			t.Errorf("%.500v, want %q", err, want)
		}
	}
}
