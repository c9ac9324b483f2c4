package bucket

import (
	"errors"
	"net/http"
	"strconv"
	"testing"
)

func TestOnlyModesOfLinks(t *testing.T) {
	for _, kind := range []int64{0, 0o040000, 0o100000, 0o120000} { // none, a folder, a file, a link
		for mode := kind; mode <= kind|0o7777; mode++ {
			for _, text := range []string{strconv.FormatInt(mode, 10), "0" + strconv.FormatInt(mode, 8)} {
				err := CheckObject("a", "", map[string]string{"mode": text})
				if isLink := kind == 0o120000; errors.Is(err, ErrLink) != isLink {
					t.Fatalf("mode %s: %v", text, err)
				}
			}
		}
	}
}

// FuzzCheck: a store that sends headers and one that sends fields give the same result.
func FuzzCheck(f *testing.F) {
	f.Add("a.json", "aws-chunked, gzip", "mode", "33188")
	f.Add("a.gz", "gzip", "is_symlink", "true")
	f.Fuzz(func(t *testing.T, key, encodings, name, value string) {
		header := http.Header{"Content-Encoding": {encodings}}
		header.Set("X-Amz-Meta-"+name, value)
		if a, b := CheckHeader(key, header), CheckObject(key, encodings, map[string]string{name: value}); !errors.Is(a, b) {
			t.Errorf("%v from headers, %v from fields", a, b)
		}
	})
}
