package pulls

import (
	"errors"
	"testing"

	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer/endpoint"
)

const (
	first, second = "/etc/containerd/certs.d/", "/etc/docker/certs.d/"

	oldTable = "[plugins.'io.containerd.grpc.v1.cri'.registry]\n"
	newTable = "[plugins.'io.containerd.cri.v1.images'.registry]\n"
	oneDir   = "config_path = '/etc/containerd/certs.d'\n"
	twoDirs  = "config_path = '/etc/containerd/certs.d:/etc/docker/certs.d'\n"
	discard  = "[plugins.\"io.containerd.grpc.v1.cri\".containerd]\ndiscard_unpacked_layers = true\n" +
		"runtimes.runc.runtime_type = 'io.containerd.runc.v2'\n"

	eksConfig = "version = 2\n" + discard + oldTable + twoDirs
)

// TestPullsKeepWorking: the same pulls work before Shoal, with it, while it is down, and after its removal.
func TestPullsKeepWorking(t *testing.T) {
	eachContainerd(t, func(t *testing.T, program, _ string) {
		r := startRegistry(t)
		for name, c := range map[string]struct {
			files map[string]string
			works map[string]bool // by the first part of the registry's name
			alone string          // a registry that does not ask Shoal
		}{
			"folders of registries": {
				files: map[string]string{
					first + "first.registry.test/ca.crt":   r.cert,
					second + "second.registry.test/ca.crt": r.cert,

					second + "client.registry.test/ca.crt": r.cert,
					second + "client.registry.test/a.cert": r.cert,
					second + "client.registry.test/a.key":  r.key,

					first + "client-pem.registry.test/ca.crt":     r.cert,
					first + "client-pem.registry.test/a.cert":     r.cert + r.key,
					first + "client-pem.registry.test/hosts.toml": "",

					second + "toml.registry.test/ca.pem":     r.cert,
					second + "toml.registry.test/hosts.toml": "[host]\n[host.\"https://toml.registry.test\"]\nca = 'ca.pem'\n",
					first + "moved.registry.test/hosts.toml": "[host.\"https://other.registry.test\"]\nskip_verify = true\n",
				},
				works: map[string]bool{
					"first": true, "second": true, "client": true, "client-pem": true, "toml": true, "moved": true, "unknown": false,
				},
				alone: "moved",
			},
			"a default in the first folder": {
				files: map[string]string{first + "_default/ca.crt": r.cert}, works: map[string]bool{"any": true, "client": false},
			},
			"a default in the second folder": {
				files: map[string]string{second + "_default/ca.crt": r.cert}, works: map[string]bool{"any": true},
			},
		} {
			t.Run(name, func(t *testing.T) {
				c.files[configFile] = eksConfig
				n := startNode(t, program, r.proxy, c.files)
				expect := func(when string, running bool) {
					for host, works := range c.works {
						asked, err := n.pull(host + ".registry.test")
						if (err == nil) != works || asked != (running && host != c.alone) {
							t.Errorf("%s, %s: Shoal was asked: %t, error: %v", when, host, asked, err)
						}
					}
				}
				expect("before Shoal", false)
				stop := n.startShoal(endpoint.Auto)
				expect("with Shoal", true)
				stop()
				expect("while Shoal is down", false)
				for _, hosts := range endpoint.KnownHosts(n.root, configFile, endpoint.Auto) {
					if _, err := hosts.Uninstall(); err != nil {
						t.Error(err)
					}
				}
				expect("after Shoal", false)
			})
		}
	})
}

// TestLaterSettings: certificates count even if they are added after Shoal.
func TestLaterSettings(t *testing.T) {
	eachContainerd(t, func(t *testing.T, program, _ string) {
		r := startRegistry(t)
		n := startNode(t, program, r.proxy, map[string]string{configFile: eksConfig})
		n.startShoal(endpoint.Auto)()
		n.write(map[string]string{second + "down.registry.test/ca.crt": r.cert})
		if _, err := n.pull("down.registry.test"); err != nil {
			t.Errorf("a folder that has appeared while Shoal is down: %v", err)
		}
		n.startShoal(endpoint.Auto)
		n.write(map[string]string{second + "_default/ca.crt": r.cert})
		wait.Until(t, func() error { // a certificate next to Shoal's file counts
			asked, err := n.pull("any.registry.test")
			if !asked {
				return errors.New("the endpoint was not asked")
			}
			return err
		})
	})
}

// TestCopiedHost: another program has copied Shoal's host without its comments, and has deleted the keys.
func TestCopiedHost(t *testing.T) {
	eachContainerd(t, func(t *testing.T, program, _ string) {
		r := startRegistry(t)
		const keys = first + ".shoal/keys-gone/"
		copied := map[string]string{first + "_default/hosts.toml": "ca = '/etc/ca.pem'\n[host.'https://127.0.0.1:7073']\n" +
			"ca = '" + keys + "ca.crt'\nclient = [['" + keys + "client.crt', '" + keys + "client.key']]\n" +
			"[host.'https://other.registry.test']\nskip_verify = true\n"}
		n := startNode(t, program, r.proxy, map[string]string{configFile: "version = 2\n" + oldTable + oneDir, "/etc/ca.pem": r.cert})
		n.write(copied)
		if _, err := n.pull("any.registry.test"); err == nil {
			t.Fatal("containerd does not need the keys")
		}
		stop := n.startShoal(endpoint.Auto)
		if asked, err := n.pull("any.registry.test"); !asked || err != nil {
			t.Errorf("with a peer: Shoal was asked: %t, error: %v", asked, err)
		}
		stop()
		n.write(copied)
		for _, hosts := range endpoint.KnownHosts(n.root, configFile, endpoint.Auto) {
			if _, err := hosts.Uninstall(); err != nil {
				t.Error(err)
			}
		}
		if _, err := n.pull("any.registry.test"); err != nil {
			t.Errorf("after Shoal: %v", err)
		}
	})
}

// TestCheckAgreesWithContainerd: containerd asks Shoal if and only if Check says that it reads the folder.
func TestCheckAgreesWithContainerd(t *testing.T) {
	const more = "/etc/containerd/conf.d/more.toml"
	eachContainerd(t, func(t *testing.T, program, version string) {
		r := startRegistry(t)
		for name, c := range map[string]struct {
			since, config, imported string
		}{
			"format 1":               {config: "[plugins.cri.registry]\n" + oneDir},
			"format 4":               {since: "2.3", config: "version = 4\n" + newTable + oneDir},
			"not set":                {config: "version = 2\n"},
			"not set, local pulls":   {config: "version = 2\n" + discard},
			"empty, local pulls":     {config: "version = 2\n" + discard + oldTable + "config_path = ''\n"},
			"two folders":            {config: "version = 2\n" + oldTable + twoDirs},
			"the table of format 2":  {since: "2.0", config: "version = 3\n" + oldTable + oneDir},
			"the table of format 3":  {config: "version = 2\n" + newTable + oneDir},
			"imported":               {config: "version = 2\nimports = ['conf.d/*.toml']\n", imported: "version = 2\n" + oldTable + oneDir},
			"imported by path":       {config: "version = 2\nimports = ['/etc/containerd/conf.d/*']\n", imported: "version = 2\n" + oldTable + oneDir},
			"imported by default":    {config: "version = 2\n", imported: "version = 2\n" + oldTable + oneDir},
			"moved by default":       {config: "version = 2\n" + oldTable + oneDir, imported: "version = 2\n" + oldTable + "config_path = '/etc/hosts.d'\n"},
			"an import of format 1":  {since: "2.0", config: "version = 2\nimports = ['" + more + "']\n", imported: "[plugins.cri.registry]\n" + oneDir},
			"an import of format 3":  {since: "2.0", config: "version = 2\nimports = ['" + more + "']\n" + oldTable + oneDir, imported: "version = 3\n"},
			"other settings on top":  {config: "version = 2\nimports = ['" + more + "']\n" + oldTable + "config_path = '/etc/hosts.d'\n", imported: "version = 2\n" + discard},
			"two folders, passwords": {config: "version = 2\n" + oldTable + twoDirs + "configs.'r.test'.auth.username = 'u'\n"},
			"mirrors":                {config: "version = 2\n" + oldTable + "mirrors.'r.test'.endpoint = ['https://m.registry.test']\n"},
		} {
			if version < c.since {
				continue
			}
			t.Run(name, func(t *testing.T) {
				n := startNode(t, program, r.proxy, map[string]string{configFile: c.config, more: c.imported})
				config, err := endpoint.ReadContainerdAt(n.root, configFile)
				if err != nil {
					t.Fatal(err)
				}
				dir := endpoint.UsualDir // Shoal writes there even if it expects no pulls
				if dirs := config.Dirs(); len(dirs) > 0 {
					dir = dirs[len(dirs)-1]
				}
				n.startShoal(dir)
				reads, sentence, err := config.Check(dir, version)
				if asked, _ := n.pull("any.registry.test"); asked != reads || err != nil { // the pull lacks the authority
					t.Errorf("Shoal was asked: %t. Check says: %s, %v", asked, sentence, err)
				}
			})
		}
	})
}
