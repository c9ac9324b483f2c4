package pulls

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer/endpoint"
)

// configDump returns the configuration that containerd makes of these files in /etc.
func configDump(t *testing.T, program string, files map[string]string) string {
	t.Helper()
	n := &node{t: t, root: t.TempDir()}
	n.write(files)
	cmd := exec.CommandContext(wait.Context(t), "sh", "-c", `mount --bind "$1/etc" /etc && exec "$0" config dump`, program, n.root)
	cmd.Env = []string{"PATH=" + os.Getenv("PATH")}
	cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS}
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("containerd config dump: %v: %s", err, out)
	}
	return string(out)
}

// TestImportsAgreeWithDump: Shoal finds the config_path that containerd config dump shows.
func TestImportsAgreeWithDump(t *testing.T) {
	const etc, dropIn = "/etc/containerd/", "/etc/containerd/conf.d/"
	dumped := regexp.MustCompile(`\.registry]\s+config_path = ['"](.*)['"]`)
	eachContainerd(t, func(t *testing.T, program, version string) {
		format, table := "version = 3\n", newTable
		if version < "2" {
			format, table = "version = 2\n", oldTable
		}
		file := func(dir string, imports ...string) string {
			text := format
			if imports != nil {
				text += "imports = [" + strings.Join(imports, ", ") + "]\n"
			}
			return text + table + "config_path = '" + dir + "'\n"
		}
		for name, files := range map[string]map[string]string{
			"default imports":   {configFile: format, dropIn + "a.toml": file("/a")},
			"their order":       {configFile: file("/main"), dropIn + "10.toml": file("/a"), dropIn + "9.toml": file("/b"), dropIn + "z.bak": file("/c")},
			"their own imports": {configFile: file("/main"), dropIn + "a.toml": file("/a", "'../c.toml'"), dropIn + "b.toml": file("/b"), etc + "c.toml": file("/c")},
			"no configuration":  {dropIn + "a.toml": file("/a")},
			"an empty list":     {configFile: file("/main", ""), dropIn + "a.toml": file("/a")},
			"other imports":     {configFile: file("/main", "'b.toml'"), etc + "b.toml": file("/b"), dropIn + "a.toml": file("/a")},
			"an empty value":    {configFile: file("/main", "'b.toml'"), etc + "b.toml": file("")},
			"nested imports come last": {
				configFile: file("/main", "'d/a.toml'", "'b.toml'"), etc + "d/a.toml": file("/a", "'c.toml'"),
				etc + "b.toml": file("/b"), etc + "d/c.toml": file("/c"),
			},
			"a circle":                {configFile: file("/main", "'a.toml'"), etc + "a.toml": file("/a", "'config.toml'")},
			"a file twice":            {configFile: file("/main", "'a.toml'", "'b.toml'", "'./a.toml'"), etc + "a.toml": file("/a"), etc + "b.toml": file("/b")},
			"a pattern of folders":    {configFile: file("/main", "'"+etc+"*/?.toml'"), etc + "x/b.toml": file("/b"), etc + "y/a.toml": file("/a")},
			"a relative pattern":      {configFile: file("/main", "'d/*.toml'"), etc + "d/a.toml": file("/a")},
			"a pattern without files": {configFile: file("/main", "'"+etc+"none/*.toml'")},
		} {
			if files[configFile] == "" && version < "2" { // its dump needs the file
				continue
			}
			t.Run(name, func(t *testing.T) {
				found := dumped.FindStringSubmatch(configDump(t, program, files))
				if found == nil {
					t.Fatal("the dump has no config_path")
				}
				n := &node{t: t, root: t.TempDir()}
				n.write(files)
				config, err := endpoint.ReadContainerdAt(n.root, configFile)
				must(t, err)
				want := found[1]
				reads, sentence, err := config.Check(want, version)
				if err != nil || reads != (want != "") {
					t.Errorf("containerd has config_path = %q. Check says: %s, %v", want, sentence, err)
				}
			})
		}
	})
}
