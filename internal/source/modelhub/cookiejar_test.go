package modelhub

import (
	"errors"
	"os"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// jars returns the files in testdata. The login of modelscope 1.35 has written protocol5 on Python
// 3.14, for a server on loopback. The others are the same jar as older versions of Python write it.
func jars(t testing.TB) map[string][]byte {
	t.Helper()
	all := map[string][]byte{}
	for _, name := range []string{"protocol2", "protocol3", "protocol4", "protocol5"} {
		pickled, err := os.ReadFile("testdata/" + name + ".pickle")
		if err != nil {
			t.Fatal(err)
		}
		all[name] = pickled
	}
	return all
}

func TestJarsOfTheClient(t *testing.T) {
	newYear := func(year int) time.Time { return time.Date(year, 1, 1, 0, 0, 0, 0, time.UTC) }
	want := []savedCookie{
		{Name: "first", Value: "other", Domain: "127.0.0.1", Expires: newYear(2037)},
		{Name: "m_session_id", Value: "THE-SESSION", Domain: "127.0.0.1", Expires: newYear(2100)},
		{Name: "last", Value: "x", Domain: "127.0.0.1", Secure: true},
	}
	for name, pickled := range jars(t) {
		got, err := parseCookieJar(pickled)
		if diff := cmp.Diff(want, got); err != nil || diff != "" {
			t.Errorf("%s: %v\n%s", name, err, diff)
		}
		for n := range pickled {
			if got, err := parseCookieJar(pickled[:n]); got != nil || !errors.Is(err, errCutOff) {
				t.Fatalf("%d bytes of %s: %v, %v", n, name, got, err)
			}
		}
	}
}

func TestOtherFiles(t *testing.T) {
	for what, tc := range map[string]struct {
		content string
		want    error
	}{
		"text":                {"ms-THE-TOKEN", errUnknown},
		"a call":              {"cbuiltins\nprint\n)R.", errUnknown},
		"a string of 4 GiB":   {"X\xff\xff\xff\xff.", errCutOff},
		"an unknown memo":     {"h\x07.", errMalformed},
		"an empty stack":      {"b.", errMalformed},
		"items without mark":  {"}u.", errMalformed},
		"a mark above it all": {"NN(\x86u.", errMalformed},
		"no jar":              {"\x80\x04N.", nil},
	} {
		if got, err := parseCookieJar([]byte(tc.content)); got != nil || !errors.Is(err, tc.want) {
			t.Errorf("%s: %v, %v; want %v", what, got, err, tc.want)
		}
	}
}

func FuzzParse(f *testing.F) {
	for _, pickled := range jars(f) {
		f.Add(pickled)
	}
	f.Fuzz(func(t *testing.T, pickled []byte) {
		if cookies, err := parseCookieJar(pickled); err != nil && cookies != nil {
			t.Errorf("%v with %d cookies", err, len(cookies))
		}
	})
}
