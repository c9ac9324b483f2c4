package endpoint_test

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/google/go-cmp/cmp"
	"github.com/pelletier/go-toml/v2"

	"github.com/shoal-project/shoal/peer/endpoint"
)

const (
	oldKeys = certsDir + "/.shoal/keys-earlier"
	// copiedHost is Shoal's host without its comments.
	copiedHost = "[host.\"" + address + "\"]\n  ca = \"" + oldKeys + "/ca.crt\"\n  client = [[\"" + oldKeys + "/c\", \"" + oldKeys + "/k\"]]\n"
	otherHost  = "[host.'http://10.0.0.1:30020'] # ours\ncapabilities = ['pull']\n"
	beginLine  = "# shoal: this block is written anew when shoal peer starts, and taken out by shoal peer uninstall\n"
	endLine    = "# shoal: end\n"
)

// copies are texts that other programs make of a hosts.toml, and what is left of them without Shoal.
func copies() map[string]struct{ text, rest string } {
	const inline = "'" + address + "' = { ca = '" + oldKeys + "/ca.crt' }"
	crlf := strings.NewReplacer("\n", "\r\n").Replace
	return map[string]struct{ text, rest string }{
		"no comments":      {otherHost + copiedHost, otherHost},
		"nothing else":     {"\n" + copiedHost + "\n", ""},
		"no last newline":  {otherHost + strings.TrimSpace(copiedHost), otherHost},
		"no first comment": {copiedHost + endLine + otherHost, otherHost},
		"no last comment":  {beginLine + copiedHost + otherHost, otherHost},
		"windows":          {crlf(beginLine + copiedHost + endLine + otherHost), crlf(otherHost)},
		"twice":            {beginLine + copiedHost + endLine + otherHost + copiedHost, otherHost},
		"another port":     {strings.Replace(copiedHost, "7073", "7000", 1) + otherHost, otherHost},
		"an early release": {strings.ReplaceAll(copiedHost, "keys-", "tls-") + otherHost, otherHost},
		"another folder":   {strings.ReplaceAll(copiedHost, certsDir, "../..") + otherHost, otherHost},
		"escapes":          {strings.ReplaceAll(copiedHost, ".shoal", `\u002Eshoal`) + otherHost, otherHost},
		"other settings in the block": {
			beginLine + "server = 'https://r.test'\n" + otherHost + copiedHost + endLine, "server = 'https://r.test'\n" + otherHost,
		},
		"long arrays, and a table of its own": {
			"[host]\n  [ host . '" + address + "' ]\n  client = [\n[ # pair\n'''" + oldKeys + "/c''',\n],\n]\n" +
				otherHost + "[host.'" + address + "'.header]\na = 'b'\n",
			"[host]\n" + otherHost,
		},
		"dotted keys":     {"host.'" + address + "'.ca = ['" + oldKeys + "/ca.crt']\nserver = 'r.test'\n", "server = 'r.test'\n"},
		"an inline table": {"[host]\n" + inline + "\n" + otherHost, "[host]\n" + otherHost},
		"only inline tables": {
			"host = {'a.test' = {}, " + inline + ", 'b.test' = {}} # all\n", "host = { 'a.test' = {}, 'b.test' = {} } # all\n",
		},
	}
}

// missingKeys returns the files that name keys that do not exist.
func (all files) missingKeys() (paths []string) {
	keys := regexp.MustCompile(`/etc/[\w./]+/\.shoal/[\w-]+/`)
	for path, text := range all {
		for _, dir := range keys.FindAllString(text, -1) {
			if _, exists := all[dir]; !exists {
				paths = append(paths, path)
			}
		}
	}
	return paths
}

// TestCopiedHost: a peer and uninstall know Shoal's host by its keys, in every file and format.
func TestCopiedHost(t *testing.T) {
	paths := []string{
		certsDir + "/_default/hosts.toml", certsDir + "/docker.io/hosts.toml", dockerDir + "/r.test/hosts.toml",
		certsDir + "/_backup/r.test/hosts.toml", certsDir + "/_default/hosts.toml.bak", certsDir + "/.old/r.test/hosts.toml",
	}
	for name, c := range copies() {
		for how, runsPeer := range map[string]bool{"peer": true, "uninstall": false} {
			t.Run(name+", "+how, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					root, clean := t.TempDir(), t.TempDir()
					node, want := files{configFile: eksConfig}, files{configFile: eksConfig}
					for _, path := range paths {
						node[path], want[path] = c.text, c.rest
					}
					want.create(t, clean)
					if runsPeer { // the keys are gone
						node.create(t, root)
						watch(t, &endpoint.Watch{Root: root})()
						checkRepaired(t, filesIn(t, root), paths[0], !strings.Contains(name, "only inline") && name != "dotted keys")
					} else {
						node[oldKeys+"/ca.crt"] = "CA"
						node.create(t, root)
					}
					uninstall(t, root, endpoint.Auto)
					if diff := cmp.Diff(filesIn(t, clean), filesIn(t, root)); diff != "" {
						t.Errorf("after uninstall:\n%s", diff)
					}
				})
			})
		}
	}
}

func checkRepaired(t *testing.T, all files, path string, wantsBlock bool) {
	t.Helper()
	for path, text := range all {
		if strings.Contains(text, "-earlier") {
			t.Errorf("%s still has the copy:\n%s", path, text)
		}
	}
	if missing := all.missingKeys(); missing != nil {
		t.Errorf("%q name missing keys", missing)
	}
	if wantsBlock && hostTable(t, all[path], address) == nil {
		t.Errorf("%s has no host of Shoal:\n%s", path, all[path])
	}
}

// TestOthersHostsStay: a host is not Shoal's because of its address, a comment, or a similar path.
func TestOthersHostsStay(t *testing.T) {
	for name, text := range map[string]string{
		"the address":    "[host.'" + address + "']\nca = '/etc/ca.crt'\n",
		"a similar path": "[host.'a.test']\nca = ['/root/.shoal/certs/ca.crt', '/etc/my.shoal/keys-1/ca.crt']\n",
		"a comment":      "# " + strings.ReplaceAll(beginLine+copiedHost+endLine, "\n", "\n# ") + "\n" + otherHost,
	} {
		t.Run(name, func(t *testing.T) {
			root := t.TempDir()
			files{configFile: plainConfig, certsDir + "/r.test/hosts.toml": text}.create(t, root)
			uninstall(t, root, endpoint.Auto)
			if got := read(t, root+certsDir+"/r.test/hosts.toml"); got != text {
				t.Errorf("the file has become\n%s", got)
			}
		})
	}
}

// TestNamedKeysStay: keys stay for as long as a file names them that Shoal cannot change, or cannot read.
func TestNamedKeysStay(t *testing.T) {
	for name, c := range map[string]struct{ path, text, problem string }{
		"not valid":                    {certsDir + "/r.test/hosts.toml", copiedHost + "=", "r.test/hosts.toml names keys of Shoal"},
		"not valid, in another folder": {dockerDir + "/r.test/hosts.toml", copiedHost + "=", "r.test/hosts.toml names keys of Shoal"},
		"not readable":                 {dockerDir + "/r.test/hosts.toml", "->hosts.toml", "too many levels"},
		"an editor's file":             {certsDir + "/r.test/.hosts.toml.swp", "\x00\n" + beginLine + copiedHost + endLine, ""},
		"outside a host":               {certsDir + "/r.test/hosts.toml", "ca = '" + oldKeys + "/ca.crt'\n", ""},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				root := t.TempDir()
				files{configFile: eksConfig, oldKeys + "/ca.crt": "CA", c.path: c.text}.create(t, root)
				stop := watch(t, &endpoint.Watch{Root: root})
				passes()
				stop()
				_, err := endpoint.KnownHosts(root, configFile, endpoint.Auto)[0].Uninstall()
				if (err == nil) != (c.problem == "") || err != nil && !strings.Contains(err.Error(), c.problem) {
					t.Errorf("error %v, want %q", err, c.problem)
				}
				if all := filesIn(t, root); all[oldKeys+"/ca.crt"] == "" || all[c.path] != c.text {
					t.Errorf("the node has %q", all)
				}
			})
		})
	}
}

// TestUninstallOfOneFolder: no file is without its keys if the command ends after the first of two folders.
func TestUninstallOfOneFolder(t *testing.T) {
	root := t.TempDir()
	files{configFile: eksConfig, oldKeys + "/ca.crt": "CA", dockerDir + "/r.test/hosts.toml": copiedHost}.create(t, root)
	if _, err := endpoint.KnownHosts(root, configFile, endpoint.Auto)[0].Uninstall(); err != nil {
		t.Fatal(err)
	}
	if all := filesIn(t, root); all.missingKeys() != nil || all[oldKeys+"/ca.crt"] != "" {
		t.Errorf("the node has %q", all)
	}
}

// startSpegel does what Spegel does with prependExisting. Its first start moves everything to a backup. Each start
// empties the rest of the folder, and writes its own host, followed by those of the backup.
func startSpegel(t *testing.T, root string) {
	t.Helper()
	dir := root + certsDir
	entries, err := os.ReadDir(dir)
	isFirst := os.Mkdir(dir+"/_backup", 0o755) == nil
	for _, e := range entries {
		switch path := filepath.Join(dir, e.Name()); {
		case err != nil, e.Name() == "_backup":
		case isFirst:
			err = os.Rename(path, filepath.Join(dir, "_backup", e.Name()))
		default:
			err = os.RemoveAll(path)
		}
	}
	var saved struct {
		Host map[string]any `toml:"host,omitempty"`
	}
	if err == nil {
		err = toml.Unmarshal([]byte(read(t, dir+"/_backup/_default/hosts.toml")), &saved)
	}
	copied, marshalErr := toml.Marshal(saved)
	if err != nil || marshalErr != nil {
		t.Fatal(err, marshalErr)
	}
	write(t, dir+"/_default/hosts.toml", otherHost+strings.TrimPrefix(string(copied), "[host]\n"))
}

// TestSpegel: after each step of a peer or of uninstall, all keys are there. Later starts of Spegel do not change that.
func TestSpegel(t *testing.T) {
	for _, steps := range []string{"peer spegel peer spegel uninstall spegel", "peer spegel uninstall spegel", "peer spegel spegel peer"} {
		t.Run(steps, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				root, hasSeenBackup := t.TempDir(), false
				write(t, root+configFile, plainConfig)
				for i, step := range strings.Fields(steps) {
					switch step {
					case "spegel":
						startSpegel(t, root)
					case "uninstall":
						uninstall(t, root, endpoint.Auto)
					default:
						w := &endpoint.Watch{Root: root}
						watch(t, w)()
						if got := messages(w); got != "" {
							t.Errorf("step %d: %s", i, got)
						}
					}
					all := filesIn(t, root)
					hasSeenBackup = hasSeenBackup || i > 0 && step != "spegel"
					if missing := all.missingKeys(); hasSeenBackup && missing != nil {
						t.Errorf("after step %d, %q name missing keys", i, missing)
					}
					if _, exists := all[certsDir+"/_backup/hosts.toml"]; exists {
						t.Errorf("after step %d, the backup counts as a registry", i)
					}
				}
			})
		})
	}
}

// FuzzCopiedHost: uninstall keeps a valid file valid, and changes nothing in it but hosts that name Shoal's folder.
func FuzzCopiedHost(f *testing.F) {
	for _, c := range copies() {
		f.Add(c.text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		hosts := endpoint.Hosts{Dir: t.TempDir()}
		file := filepath.Join(hosts.Dir, "_backup", "r.test", "hosts.toml")
		write(t, file, text)
		if _, err := hosts.Uninstall(); err != nil {
			t.Fatal(err)
		}
		var before, after map[string]any
		if toml.Unmarshal([]byte(text), &before) != nil || strings.Contains(text, endLine) {
			return // a block is Shoal's, whatever it names
		}
		if err := toml.Unmarshal([]byte(read(t, file)), &after); err != nil {
			t.Fatalf("%v in\n%s", err, read(t, file))
		}
		if diff := cmp.Diff(othersSettings(before), othersSettings(after)); diff != "" {
			t.Error(diff)
		}
	})
}

// othersSettings returns the hosts and other settings of a file, except for hosts that may be Shoal's.
func othersSettings(file map[string]any) map[string]string {
	all := map[string]string{}
	hosts, _ := file["host"].(map[string]any)
	for name, host := range hosts {
		if text := fmt.Sprint(host); !strings.Contains(text, ".shoal") {
			all["host "+name] = text
		}
	}
	for key, value := range file {
		if key != "host" {
			all[key] = fmt.Sprint(value)
		}
	}
	return all
}
