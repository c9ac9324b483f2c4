package endpoint_test

import (
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/shoal-project/shoal/peer/endpoint"
)

const (
	configFile = "/etc/containerd/config.toml"
	certsDir   = "/etc/containerd/certs.d"
	dockerDir  = "/etc/docker/certs.d"

	oldTable = "[plugins.\"io.containerd.grpc.v1.cri\".registry]\n"
	newTable = "[plugins.'io.containerd.cri.v1.images'.registry]\n"
	oneDir   = "config_path = \"" + certsDir + "\"\n"
	twoDirs  = "config_path = \"" + certsDir + ":" + dockerDir + "\"\n"
	discard  = "[plugins.\"io.containerd.grpc.v1.cri\".containerd]\ndiscard_unpacked_layers = true\n" +
		"runtimes.runc.runtime_type = 'io.containerd.runc.v2'\n"

	plainConfig = "version = 2\n" + oldTable + oneDir
	eksConfig   = "version = 2\n" + discard + oldTable + twoDirs
)

// configurations are files in /etc/containerd, and what containerd makes of them.
var configurations = map[string]struct {
	text, imported string // config.toml and conf.d/more.toml
	dirs           []string
	reads          string // the versions that read the last of dirs
	say            string // to the others
}{
	"format 1": {text: "[plugins.cri.registry]\n" + oneDir, dirs: []string{certsDir}, reads: "1.6 1.7 2.4", say: "no version"},
	"format 2": {text: plainConfig, dirs: []string{certsDir}, reads: "1.6 1.7 2.0 2.1 2.2 2.4"},
	"format 3": {text: "version = 3\n" + newTable + oneDir, dirs: []string{certsDir}, reads: "2.0 2.1 2.2 2.4"},
	"format 4": {text: "version = 4\n" + newTable + oneDir, dirs: []string{certsDir}, reads: "2.4"},
	"EKS":      {text: eksConfig, dirs: []string{certsDir, dockerDir}, reads: "1.6 1.7 2.0 2.1 2.2 2.4"},
	"ACK": {
		text: "version = 2\n" + oldTable + "config_path = '/etc/containerd/cert.d/'\n",
		dirs: []string{"/etc/containerd/cert.d"}, reads: "1.6 1.7 2.0 2.1 2.2 2.4",
	},
	"two folders and the transfer service": {
		text: "version = 2\n" + oldTable + twoDirs, dirs: []string{certsDir, dockerDir}, reads: "1.6 1.7 2.0", say: "use_local_image_pull",
	},
	"the default of 2.3": {text: "version = 4\n" + newTable + twoDirs, say: "use_local_image_pull"},
	"not set":            {text: "version = 2\n", say: `does not set config_path: set config_path = "` + certsDir},
	"not set, local pulls": {
		text: "version = 2\n" + discard, dirs: []string{certsDir, dockerDir}, reads: "2.2 2.4", say: "does not set config_path",
	},
	"format 3 with the table of format 2": {
		text: "version = 3\n" + oldTable + oneDir, dirs: []string{certsDir}, reads: "2.4", say: "io.containerd.cri.v1.images",
	},
	"set in an import": {
		text: "version = 2\nimports = ['conf.d/*.toml', 'config.toml']\n", imported: plainConfig,
		dirs: []string{certsDir}, reads: "1.7 2.0 2.1 2.2 2.4", say: "relative patterns",
	},
	"an import with other settings": {
		text: "version = 2\nimports = ['conf.d/more.toml']\n" + oldTable + oneDir, imported: "version = 2\n" + discard,
		dirs: []string{certsDir}, reads: "2.0 2.1 2.2 2.4", say: "more.toml, which replaces the table",
	},
	"passwords": {
		text: plainConfig + "[plugins.\"io.containerd.grpc.v1.cri\".registry.configs.\"r.test\".auth]\nusername = 'u'\n",
		dirs: []string{certsDir}, reads: "1.6 1.7 2.0 2.1 2.2 2.4",
	},
	"mirrors": {
		text: "version = 2\n[plugins.\"io.containerd.grpc.v1.cri\".registry.mirrors.\"docker.io\"]\nendpoint = ['https://m.test']\n",
		say:  "sets registry.mirrors",
	},
	"Docker's containerd": {text: "disabled_plugins = ['cri']\n", say: "peer.containerd.configFile"},
}

func TestReadContainerd(t *testing.T) {
	for name, c := range configurations {
		t.Run(name, func(t *testing.T) {
			root := t.TempDir()
			write(t, root+configFile, c.text)
			write(t, root+"/etc/containerd/conf.d/more.toml", c.imported)
			got, err := endpoint.ReadContainerdAt(root, configFile)
			if err != nil || !slices.Equal(got.Dirs(), c.dirs) {
				t.Fatalf("folders %q (%v), want %q", got.Dirs(), err, c.dirs)
			}
			for version, format := range map[string]int64{"1.6": 2, "1.7": 2, "2.0": 3, "2.1": 3, "2.2": 3, "2.4": 4} {
				if format < got.Version {
					continue
				}
				want := strings.Contains(c.reads, version)
				reads, say, err := got.Check("", "v"+version+".1")
				if err != nil || reads != want || !reads && !strings.Contains(say, c.say) {
					t.Errorf("containerd %s: %t, %s, %v", version, reads, say, err)
				}
				affects := func(p endpoint.Problem) bool { return p.Since <= version && (p.Before == "" || version < p.Before) }
				if slices.ContainsFunc(got.Problems(""), affects) == want {
					t.Errorf("containerd %s has the problems %+v", version, got.Problems(""))
				}
			}
		})
	}
}

func TestImports(t *testing.T) {
	const etc, dropIn = "/etc/containerd/", "/etc/containerd/conf.d/"
	path := func(dir string) string { return "version = 3\n" + newTable + "config_path = '" + dir + "'\n" }
	imports := func(list string) string { return "imports = [" + list + "]\n" }
	for name, c := range map[string]struct {
		files files
		// with and without are the folders that releases with and without default imports read.
		with, without string
		say           string // to a release that reads none
	}{
		"default imports": {
			files: files{configFile: "version = 3\n", dropIn + "a.toml": path("/a")}, with: "/a", say: "add imports",
		},
		"they move the folder": {
			files: files{configFile: path("/main"), dropIn + "10.toml": path("/a"), dropIn + "9.toml": path("/b"), dropIn + "z.bak": path("/c")},
			with:  "/b", without: "/main",
		},
		"they have imports": {
			files: files{configFile: path("/main"), dropIn + "a.toml": imports("'../a.toml'"), dropIn + "b.toml": path("/b"), etc + "a.toml": path("/a")},
			with:  "/a", without: "/main",
		},
		"no configuration": {files: files{dropIn + "a.toml": path("/a")}, with: "/a", say: "does not exist"},
		"no imports":       {files: files{configFile: imports("") + path("/main"), dropIn + "a.toml": path("/a")}, with: "/main", without: "/main"},
		"other imports": {
			files: files{configFile: imports("'b.toml'") + path("/main"), etc + "b.toml": path("/b"), dropIn + "a.toml": path("/a")},
			with:  "/b", without: "/b",
		},
		"a broken file that old releases ignore": {files: files{configFile: path("/main"), dropIn + "a.toml": "["}, with: "/main", without: "/main"},
		"a file that disables the plugin": {
			files: files{configFile: path("/main"), dropIn + "a.toml": "disabled_plugins = ['cri']\n"}, without: "/main", say: "disables",
		},
		"a file with two folders": {
			files: files{configFile: path("/main"), dropIn + "a.toml": path("/a:/b")}, without: "/main", say: "in " + dropIn + "a.toml has several",
		},
	} {
		t.Run(name, func(t *testing.T) {
			root := t.TempDir()
			c.files.create(t, root)
			got, err := endpoint.ReadContainerdAt(root, configFile)
			if err != nil {
				t.Fatal(err)
			}
			for version, want := range map[string]string{
				"2.0.15": c.without, "2.2.10": c.without, "2.3.8": c.without, "2.4.3": c.without,
				"2.3.9": c.with, "2.3.10": c.with, "2.4.4-k3s1": c.with, "2.4": c.with, "2.5.0": c.with,
			} {
				reads, say, err := got.Check("", version)
				if reads != (want != "") || err != nil || reads && !strings.Contains(say, "reads "+want+" ") || !reads && !strings.Contains(say, c.say) {
					t.Errorf("containerd %s: %s, %v; want %q", version, say, err, want)
				}
			}
		})
	}
}

// The peer does not know the version of containerd, so it writes to the folder of each.
func TestVersionsReadOtherFolders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		root := t.TempDir()
		files{configFile: plainConfig, "/etc/containerd/conf.d/a.toml": "version = 3\n" + newTable + "config_path = '/etc/a'\n"}.create(t, root)
		before := filesIn(t, root)
		w := &endpoint.Watch{Root: root}
		stop := watch(t, w)
		passes()
		stop()
		if got := filesIn(t, root).blocks(); !slices.Equal(got, []string{"/etc/a/_default", certsDir + "/_default"}) || len(w.Problems()) > 0 {
			t.Errorf("blocks in %q, problems: %v", got, w.Problems())
		}
		uninstall(t, root, endpoint.Auto)
		if got := filesIn(t, root); !maps.Equal(got, before) {
			t.Errorf("left: %q", got)
		}
	})
}

func TestCheckAnotherFolder(t *testing.T) {
	file := filepath.Join(t.TempDir(), "config.toml")
	write(t, file, plainConfig)
	c, err := endpoint.ReadContainerdAt("", file)
	if err != nil {
		t.Fatal(err)
	}
	if reads, say, _ := c.Check("/etc/certs.d", ""); reads || !strings.Contains(say, "reads "+certsDir+", not /etc/certs.d") {
		t.Errorf("%t, %s", reads, say)
	}
	if _, _, err := c.Check("", "newest"); err == nil {
		t.Error("a version without numbers is accepted")
	}
}

// FuzzReadContainerd: a configuration is refused, or has a problem unless Shoal has a folder to write to.
func FuzzReadContainerd(f *testing.F) {
	for _, c := range configurations {
		f.Add(c.text, c.imported)
	}
	f.Fuzz(func(t *testing.T, text, imported string) {
		root := t.TempDir()
		write(t, root+configFile, text)
		write(t, root+"/etc/containerd/conf.d/more.toml", imported)
		c, err := endpoint.ReadContainerdAt(root, configFile)
		if err == nil && len(c.Dirs()) == 0 && len(c.Problems("")) == 0 {
			t.Error("containerd reads no folder, and there is no problem")
		}
	})
}
