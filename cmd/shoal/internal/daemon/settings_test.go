package daemon

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/pflag"
)

// newFlags returns the flags of a command whose --config is a file with text.
func newFlags(t *testing.T, text string) *pflag.FlagSet {
	t.Helper()
	file := filepath.Join(t.TempDir(), "shoal.yaml")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.String("config", file, "")
	flags.String("listen", "", "")
	flags.String("dir", "", "")
	flags.String("keep-free", "", "")
	flags.String("quota", "", "")
	flags.String("zone", "", "")
	flags.Bool("gossip", false, "")
	flags.Int("layers", 0, "")
	flags.StringArray("upstream", nil, "")
	return flags
}

func lookup(env map[string]string) func(string) (string, bool) {
	return func(key string) (string, bool) { v, ok := env[key]; return v, ok }
}

func TestFlagsThenEnvironmentThenFile(t *testing.T) {
	flags := newFlags(t, "listen: 127.0.0.1:3\ndir: /from/file\nlayers: 7\nupstream: [a, {name: b, rate: 1MiB}]\nkeep-free: 3GiB\nquota: 500000000000\n")
	if err := flags.Parse([]string{"--listen", "127.0.0.1:1"}); err != nil {
		t.Fatal(err)
	}
	env := map[string]string{"SHOAL_LISTEN": "127.0.0.1:2", "SHOAL_DIR": "/from/env", "SHOAL_KEEP_FREE": "2GiB"}
	if err := readSettings(flags, lookup(env)); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{
		"listen": "127.0.0.1:1", "dir": "/from/env", "keep-free": "2GiB", "layers": "7", "zone": "", "quota": "500000000000",
		"upstream": `[a,"{""name"": b, ""rate"": 1MiB}"]`,
	} {
		if got := flags.Lookup(name).Value.String(); got != want {
			t.Errorf("%s is %q, want %q", name, got, want)
		}
	}
}

func TestWrongSettings(t *testing.T) {
	for name, c := range map[string]struct{ text, env, want string }{
		"unknown flag":     {text: "listn: x", want: `no flag "listn"`},
		"not YAML":         {text: "{", want: "did not find expected"},
		"two values":       {text: "dir: a\n---\ndir: b", want: "line 3: dir takes only one value"},
		"an object":        {text: "dir: {a: b}", want: "dir: line 1: want a single value"},
		"too large":        {text: strings.Repeat("#", 1<<20+1), want: "limit of 1MiB"},
		"wrong type":       {text: "layers: many", want: "layers"},
		"wrong variable":   {env: "many", want: "SHOAL_LAYERS"},
		"config in itself": {text: "config: other", want: `no flag "config"`},
	} {
		t.Run(name, func(t *testing.T) {
			env := map[string]string{}
			if c.env != "" {
				env["SHOAL_LAYERS"] = c.env
			}
			if err := readSettings(newFlags(t, c.text), lookup(env)); err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("got %v, want an error with %s", err, c.want)
			}
		})
	}
}

func TestSettingsStayAsTyped(t *testing.T) {
	flags := newFlags(t, "zone: no\ndir: 1.10\nupstream: a\n---\nlayers: 010\ngossip: yes\nupstream: b")
	if err := readSettings(flags, lookup(map[string]string{"SHOAL_LISTEN": ":1\r\n"})); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{
		"zone": "no", "dir": "1.10", "layers": "10", "gossip": "true", "upstream": "[a,b]", "listen": ":1",
	} {
		if got := flags.Lookup(name).Value.String(); got != want {
			t.Errorf("%s is %q, want %q", name, got, want)
		}
	}
}

func TestEmptyListReplacesTheDefault(t *testing.T) {
	for text, want := range map[string]string{"allow: []": "", "allow:": "", "allow: [a]": "a", "": "*"} {
		flags := newFlags(t, text)
		got := flags.StringSlice("allow", []string{"*"}, "")
		err := readSettings(flags, lookup(nil))
		if err != nil || *got == nil || strings.Join(*got, ",") != want {
			t.Errorf("%q: %#v, %v; want %q", text, *got, err, want)
		}
	}
}
