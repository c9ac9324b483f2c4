package endpoint_test

import (
	"context"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/shoal-project/shoal/peer/endpoint"
)

// files are the files of a node by path. A path that ends with a slash is a folder, and a text that begins with "->" is
// a symbolic link.
type files map[string]string

func (all files) create(t *testing.T, root string) {
	t.Helper()
	for path, text := range all {
		err := os.MkdirAll(filepath.Dir(root+path), 0o755)
		if target, link := strings.CutPrefix(text, "->"); link && err == nil {
			err = os.Symlink(target, root+path)
		} else if !strings.HasSuffix(path, "/") {
			write(t, root+path, text)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

func filesIn(t *testing.T, root string) files {
	t.Helper()
	all := files{}
	err := filepath.WalkDir(root, func(at string, e fs.DirEntry, err error) error {
		path := strings.TrimPrefix(at, root)
		switch {
		case err != nil:
		case e.IsDir():
			all[path+"/"] = ""
		case e.Type().IsRegular():
			all[path] = read(t, at)
		default:
			all[path], err = os.Readlink(at)
			all[path] = "->" + all[path]
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// blocks returns the folders that have a block, sorted.
func (all files) blocks() []string {
	var dirs []string
	for _, path := range slices.Sorted(maps.Keys(all)) {
		if strings.Contains(all[path], "# shoal: end") {
			dirs = append(dirs, filepath.Dir(path))
		}
	}
	return dirs
}

// watch runs w until the returned function is called, and waits for its first pass. It needs synctest.
func watch(t *testing.T, w *endpoint.Watch, registries ...string) (stop func()) {
	t.Helper()
	id, err := endpoint.CreateIdentity(net.IPv4(127, 0, 0, 1))
	if err != nil {
		t.Fatal(err)
	}
	w.File, w.Target = configFile, &endpoint.Target{Address: address, Identity: id, Registries: registries}
	if w.Dir == "" {
		w.Dir = endpoint.Auto
	}
	ctx, cancel := context.WithCancel(t.Context())
	go func() { _ = w.Run(ctx) }() // without a Registerer of others, it has no error
	synctest.Wait()
	return func() { cancel(); synctest.Wait() }
}

// passes lets a watch see a change, and see it again.
func passes() {
	time.Sleep(5 * time.Second)
	synctest.Wait()
}

func uninstall(t *testing.T, root, dir string) {
	t.Helper()
	for _, hosts := range endpoint.KnownHosts(root, configFile, dir) {
		if _, err := hosts.Uninstall(); err != nil {
			t.Error(err)
		}
	}
}

func messages(w *endpoint.Watch) string {
	var all []string
	for _, p := range w.Problems() {
		all = append(all, p.Reason+": "+p.Message)
	}
	return strings.Join(all, "\n")
}

// TestWatchPlacesBlocks: blocks go where they hide nothing, other cases are reported, and uninstall restores the node.
func TestWatchPlacesBlocks(t *testing.T) {
	const own = "server = 'http://r.test:5000'\n[host.'http://r.test:5000']\n"
	for name, c := range map[string]struct {
		node       files
		dir        string
		registries []string
		blocks     []string
		problem    string
	}{
		"one folder": {node: files{configFile: plainConfig}, blocks: []string{certsDir + "/_default"}},
		"two folders": {
			node:   files{configFile: eksConfig, dockerDir + "/r.test/ca.crt": "CA"},
			blocks: []string{dockerDir + "/_default", dockerDir + "/r.test"},
		},
		"two folders, and the flag names the first": {
			node: files{configFile: eksConfig}, dir: certsDir, blocks: []string{dockerDir + "/_default"},
		},
		"a default hides the second folder": {
			node:   files{configFile: eksConfig, certsDir + "/_default/ca.crt": "CA", dockerDir + "/r.test/ca.crt": "CA"},
			blocks: []string{certsDir + "/_default"},
		},
		"an empty folder": {
			node:   files{configFile: plainConfig, certsDir + "/r.test/": "", certsDir + "/README": "text"},
			blocks: []string{certsDir + "/_default", certsDir + "/r.test"},
		},
		"a registry with its own hosts.toml": {
			node:   files{configFile: plainConfig, certsDir + "/r.test_5000_/hosts.toml": own},
			blocks: []string{certsDir + "/_default", certsDir + "/r.test_5000_"},
		},
		"a registry that is sent elsewhere": {
			node:   files{configFile: plainConfig, certsDir + "/docker.io/hosts.toml": own},
			blocks: []string{certsDir + "/_default"}, problem: "docker.io/hosts.toml sends pulls to r.test:5000",
		},
		"named registries": {
			node:       files{configFile: plainConfig, certsDir + "/docker.io/hosts.toml": own, certsDir + "/r.test/ca.crt": "CA"},
			registries: []string{"docker.io", "new.test"}, blocks: []string{certsDir + "/docker.io", certsDir + "/new.test"},
		},
		"a named registry that needs the default": {
			node:       files{configFile: plainConfig, certsDir + "/_default/ca.crt": "CA"},
			registries: []string{"new.test"}, blocks: []string{certsDir + "/_default"},
		},
		"a file that is not valid": {
			node:   files{configFile: plainConfig, certsDir + "/r.test/hosts.toml": "server = \n"},
			blocks: []string{certsDir + "/_default"}, problem: "not valid TOML",
		},
		"a file that containerd 1.6 ignores": {
			node:   files{configFile: plainConfig, certsDir + "/r.test/hosts.toml": "# none\n", certsDir + "/r.test/ca.crt": "CA"},
			blocks: []string{certsDir + "/_default"}, problem: "does not name the certificates",
		},
		"links": {
			node: files{
				configFile: "->/etc/static/config.toml", "/etc/static/config.toml": eksConfig, certsDir: "->" + dockerDir,
				dockerDir + "/r.test/ca.crt": "CA", dockerDir + "/same.test": "->r.test",
			},
			blocks: []string{dockerDir + "/_default", dockerDir + "/r.test"},
		},
		"a link to a place that is not mounted": {
			node: files{configFile: plainConfig, certsDir + "/_default/hosts.toml": "->/opt/hosts.toml"}, problem: "no such file",
		},
		"no containerd":          {node: files{"/etc/crio/crio.conf": ""}, problem: "peer.containerd.configure=false"},
		"no config_path":         {node: files{configFile: "version = 2\n"}, problem: "does not set config_path"},
		"a broken configuration": {node: files{configFile: "version = \n"}, problem: "cannot be read"},
		"a missing import":       {node: files{configFile: "imports = ['/opt/more.toml']\n"}, problem: "cannot be read"},
		"a folder that cannot be created": {
			node: files{configFile: eksConfig, "/etc/docker": "a file"}, problem: "set config_path in containerd's configuration",
		},
		"an unknown configuration, and Docker's certificates": {
			node: files{dockerDir + "/r.test/ca.crt": "CA"}, dir: certsDir, problem: "does not exist",
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				root := t.TempDir()
				c.node.create(t, root)
				before := filesIn(t, root)
				w := &endpoint.Watch{Root: root, Dir: c.dir}
				stop := watch(t, w, c.registries...)
				first := filesIn(t, root)
				passes()
				stop()
				if diff := cmp.Diff(first, filesIn(t, root)); diff != "" {
					t.Errorf("later passes change files:\n%s", diff)
				}
				if !slices.Equal(first.blocks(), c.blocks) {
					t.Errorf("blocks in %q, want %q", first.blocks(), c.blocks)
				}
				if got := messages(w); !w.Checked() || !strings.Contains(got, c.problem) || c.problem == "" && got != "" {
					t.Errorf("problems %q, want %q", got, c.problem)
				}
				uninstall(t, root, w.Dir)
				if diff := cmp.Diff(before, filesIn(t, root)); diff != "" {
					t.Errorf("after uninstall:\n%s", diff)
				}
			})
		})
	}
}

// TestWatch: blocks follow the changes of a node.
func TestWatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		root, metrics := t.TempDir(), prometheus.NewRegistry()
		write(t, root+configFile, "version = 2\n")
		w := &endpoint.Watch{Root: root, Registerer: metrics}
		defer watch(t, w)()
		expect := func(what string, configured float64, blocks ...string) files {
			t.Helper()
			passes()
			families, err := metrics.Gather()
			if err != nil || families[0].GetMetric()[0].GetGauge().GetValue() != configured {
				t.Errorf("%s: %v, %v", what, families, err)
			}
			all := filesIn(t, root)
			if problems := w.Problems(); !slices.Equal(all.blocks(), blocks) || (len(problems) == 0) != (configured == 1) {
				t.Fatalf("%s: blocks in %q, problems %v", what, all.blocks(), problems)
			}
			return all
		}
		expect("at first", 0)
		write(t, root+configFile, "version = 2\n"+oldTable+"config_path = '/etc/hosts.d'\n")
		expect("config_path is set", 1, "/etc/hosts.d/_default")
		write(t, root+configFile, eksConfig)
		expect("config_path is changed", 1, dockerDir+"/_default")

		write(t, root+dockerDir+"/_default/ca.crt", "CA")
		const file = dockerDir + "/_default/hosts.toml"
		if text := expect("a new certificate", 1, dockerDir+"/_default")[file]; !strings.Contains(text, "_default/ca.crt") {
			t.Errorf("the certificate is not named in\n%s", text)
		}
		for _, path := range []string{"/_default/ca.crt", "/.shoal"} {
			if err := os.RemoveAll(root + dockerDir + path); err != nil {
				t.Fatal(err)
			}
		}
		all := expect("files are deleted", 1, dockerDir+"/_default")
		if _, ok := all[hostTable(t, all[file], address)["ca"].(string)]; !ok || strings.Contains(all[file], "_default/ca.crt") {
			t.Errorf("a missing file is named in\n%s", all[file])
		}

		// A program creates a file, and writes it after a pass.
		write(t, root+certsDir+"/_default/hosts.toml", "")
		time.Sleep(2 * time.Second)
		synctest.Wait()
		if text := read(t, root+certsDir+"/_default/hosts.toml"); text != "" {
			t.Errorf("a file that has just appeared is replaced by\n%s", text)
		}
		expect("an earlier default", 1, certsDir+"/_default")
	})
}

// TestWatchAfterEarlierRelease: the files that releases 0.0.1 and 0.1.0 wrote are replaced or removed.
func TestWatchAfterEarlierRelease(t *testing.T) {
	const keys = certsDir + "/.shoal/tls-1234"
	const host = "[host.\"https://127.0.0.1:7073\"]\n  capabilities = [\"pull\", \"resolve\"]\n  ca = \"" + keys + "/ca.crt\"\n" +
		"  client = [[\"" + keys + "/client.crt\", \"" + keys + "/client.key\"]]\n# shoal: end\n"
	for name, upgrade := range map[string]bool{"upgrade": true, "uninstall": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				root := t.TempDir()
				files{configFile: eksConfig, dockerDir + "/r.test/ca.crt": "CA"}.create(t, root)
				before := filesIn(t, root)
				files{
					certsDir + "/_default/hosts.toml": "# shoal: this file was not there before; shoal peer uninstall removes it\n" + host,
					certsDir + "/.shoal/made":         "1", keys + "/ca.crt": "CA",
				}.create(t, root)
				if upgrade {
					stop := watch(t, &endpoint.Watch{Root: root})
					passes()
					stop()
					all := filesIn(t, root)
					for _, old := range []string{certsDir + "/_default/", keys + "/"} {
						if _, ok := all[old]; ok {
							t.Errorf("%s is still there", old)
						}
					}
					// After a rollback, those releases delete all folders tls-*, and rewrite only their own blocks.
					if text := all[dockerDir+"/r.test/hosts.toml"]; text == "" || strings.Contains(text, "/tls-") {
						t.Errorf("the block of the registry is %q", text)
					}
				}
				uninstall(t, root, endpoint.Auto)
				if diff := cmp.Diff(before, filesIn(t, root)); diff != "" {
					t.Errorf("after uninstall:\n%s", diff)
				}
			})
		})
	}
}

// TestWatchHidesNothing: on random nodes, containerd uses the same folder of somebody else for each registry as before.
func TestWatchHidesNothing(t *testing.T) {
	lookup := func(all files, registry string) string {
		for _, dir := range []string{certsDir, dockerDir} {
			for _, name := range []string{strings.Replace(registry, ":1", "_1_", 1), registry, "_default"} {
				if _, ok := all[dir+"/"+name+"/"]; ok {
					return dir + "/" + name
				}
			}
		}
		return ""
	}
	registries := []string{"a.test", "b.test:1", "c.test"}
	for seed := range uint64(40) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				random, root := rand.New(rand.NewPCG(seed, 0)), t.TempDir()
				node := files{configFile: eksConfig}
				for range random.IntN(5) {
					dir := []string{certsDir, dockerDir}[random.IntN(2)]
					name := []string{"a.test", "b.test:1", "b.test_1_", "_default"}[random.IntN(4)]
					node[dir+"/"+name+"/"+[]string{"", "ca.crt", "client.cert", "hosts.toml"}[random.IntN(4)]] = ""
				}
				node.create(t, root)
				before := filesIn(t, root)
				named := registries[:random.IntN(len(registries)+1)]
				watch(t, &endpoint.Watch{Root: root}, named...)()
				after := filesIn(t, root)
				for _, r := range registries {
					was, is := lookup(before, r), lookup(after, r)
					if was != "" && was != is {
						t.Errorf("%s: %s hides %s", r, is, was)
					}
					if (len(named) == 0 || slices.Contains(named, r)) && !slices.Contains(after.blocks(), is) {
						t.Errorf("%s: %q has no block", r, is)
					}
				}
				uninstall(t, root, endpoint.Auto)
				if diff := cmp.Diff(before, filesIn(t, root)); diff != "" {
					t.Errorf("after uninstall:\n%s", diff)
				}
			})
		})
	}
}

// FuzzHostsFile: uninstall restores a hosts.toml to the byte, whether it got a block or not.
func FuzzHostsFile(f *testing.F) {
	for _, text := range []string{"", "server = 'https://r.test'", "ca = 'a'\n[host.'r.test']\n", "x = [\n[1],\n]\n", "host = 1\n"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if strings.Contains(text, "shoal") || strings.HasPrefix(text, "->") {
			return
		}
		synctest.Test(t, func(t *testing.T) {
			root := t.TempDir()
			files{configFile: plainConfig, certsDir + "/r.test/hosts.toml": text, certsDir + "/r.test/a.crt": ""}.create(t, root)
			before := filesIn(t, root)
			watch(t, &endpoint.Watch{Root: root})()
			uninstall(t, root, endpoint.Auto)
			if diff := cmp.Diff(before, filesIn(t, root)); diff != "" {
				t.Errorf("after uninstall:\n%s", diff)
			}
		})
	})
}
