package endpoint_test

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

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

func TestCheckAnotherFolder(t *testing.T) {
	file := filepath.Join(t.TempDir(), "config.toml")
	write(t, file, plainConfig)
	c, err := endpoint.ReadContainerd(file)
	if err != nil {
		t.Fatal(err)
	}
	if reads, say := c.Reads("/etc/certs.d"); reads || !strings.Contains(say, "reads "+certsDir+", not /etc/certs.d") {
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
