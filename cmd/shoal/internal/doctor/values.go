package doctor

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"path"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/shoal-project/shoal/charts"
	"github.com/shoal-project/shoal/internal/text/userinput"
)

// Values are those values of the Helm chart that decide what Shoal needs from a cluster.
type Values struct {
	CommonLabels      map[string]string `json:"commonLabels"`
	CommonAnnotations map[string]string `json:"commonAnnotations"`

	Image struct {
		Repository  string            `json:"repository"`
		Tag         string            `json:"tag"`
		PullPolicy  corev1.PullPolicy `json:"pullPolicy"`
		PullSecrets []string          `json:"pullSecrets"`
	} `json:"image"`
	Hub struct {
		Enabled     bool `json:"enabled"`
		ClusterWide bool `json:"clusterWide"`
	} `json:"hub"`
	Member struct {
		Enabled bool `json:"enabled"`
	} `json:"member"`
	Steering struct {
		Enabled bool `json:"enabled"`
		Webhook bool `json:"webhook"`
		Strong  bool `json:"strong"`
	} `json:"steering"`
	ByName struct {
		Namespaces namespacesOrAuto `json:"namespaces"`
	} `json:"byName"`
	CompileCaches struct {
		Namespaces []string `json:"namespaces"`
	} `json:"compileCaches"`
	Peer struct {
		Dir          string            `json:"dir"`
		KubeletDir   string            `json:"kubeletDir"`
		KeepFree     string            `json:"keepFree"`
		NodeSelector map[string]string `json:"nodeSelector"`
		Affinity     *corev1.Affinity  `json:"affinity"`
		Resources    struct {
			Limits corev1.ResourceList `json:"limits"`
		} `json:"resources"`
		Containerd struct {
			Enabled    bool   `json:"enabled"`
			Configure  bool   `json:"configure"`
			ConfigFile string `json:"configFile"`
			ConfigPath string `json:"configPath"`
		} `json:"containerd"`
		Gossip struct {
			Enabled bool `json:"enabled"`
			Port    int  `json:"port"`
			APIPort int  `json:"apiPort"`
		} `json:"gossip"`
	} `json:"peer"`
	Proxy struct {
		HTTPS   string   `json:"https"`
		HTTP    string   `json:"http"`
		NoProxy []string `json:"noProxy"`
	} `json:"proxy"`
	Certificates struct {
		ExistingCA string `json:"existingCA"`
		ExtraCAs   string `json:"extraCAs"`
	} `json:"certificates"`
}

// namespacesOrAuto is the value byName.namespaces.
type namespacesOrAuto struct {
	names  []string
	isAuto bool
}

// UnmarshalJSON implements json.Unmarshaler.
func (n *namespacesOrAuto) UnmarshalJSON(raw []byte) error {
	if *n = (namespacesOrAuto{isAuto: string(raw) == `"auto"`}); !n.isAuto && json.Unmarshal(raw, &n.names) != nil {
		return errors.New("byName.namespaces: want auto, or a list such as [a, b]")
	}
	return nil
}

// ReadValues returns the chart's defaults with the changes of files, as Helm merges them. The file "-" is stdin.
func ReadValues(files []string, stdin io.Reader) (Values, error) {
	var v Values
	defaults, err := userinput.ParseYAML(charts.Values())
	if err == nil {
		err = v.merge(defaults)
	}
	if err != nil {
		return v, fmt.Errorf("the chart's values: %w", err)
	}
	for _, file := range files {
		documents, err := userinput.ReadYAML(file, stdin, userinput.MaxSettings)
		if err != nil {
			return v, err
		}
		if err := v.merge(documents); err != nil {
			return v, fmt.Errorf("%s, %w", userinput.Name(file), err)
		}
	}
	for name, dir := range map[string]string{"peer.dir": v.Peer.Dir, "peer.kubeletDir": v.Peer.KubeletDir} {
		if !path.IsAbs(dir) {
			return v, fmt.Errorf("the value %s is %.100q: give an absolute path", name, dir)
		}
	}
	return v, nil
}

func (v *Values) merge(documents []userinput.Document) error {
	for _, d := range documents {
		raw, err := userinput.JSON[Values](d.Value)
		if err != nil {
			return err
		}
		var alone Values
		if err := cmp.Or(json.Unmarshal(raw, &alone), json.Unmarshal(raw, v)); err != nil {
			return fmt.Errorf("line %d: %w", d.Line(), err)
		}
		// Helm replaces a list, but encoding/json has merged the terms into the earlier ones.
		if a := alone.Peer.Affinity; a != nil && a.NodeAffinity != nil {
			if required := a.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution; required != nil {
				v.Peer.Affinity.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution = required
			}
		}
	}
	return nil
}

func (v *Values) image() string {
	return v.Image.Repository + ":" + cmp.Or(v.Image.Tag, charts.Version())
}

func (v *Values) configuresContainerd() bool {
	return v.Peer.Containerd.Enabled && v.Peer.Containerd.Configure
}

// ports returns those that peers open for each other, and those that they open on loopback.
func (v *Values) ports() (shared, loopback []string) {
	shared, loopback = []string{"7072/TCP"}, []string{"7079/TCP"}
	if g := v.Peer.Gossip; g.Enabled {
		shared = append(shared, fmt.Sprint(g.APIPort, "/TCP"), fmt.Sprint(g.Port, "/TCP"), fmt.Sprint(g.Port, "/UDP"))
	}
	if v.configuresContainerd() {
		loopback = append(loopback, "7073/TCP")
	}
	return shared, loopback
}

// RegistryAddress returns a registry that a user has named as http(s)://HOST[:PORT]. It drops a repository after the host.
func RegistryAddress(text string) (string, error) {
	if text = strings.TrimSpace(text); !strings.Contains(text, "://") {
		text = "https://" + text
	}
	u, err := url.Parse(text)
	if err != nil || u.Hostname() == "" || u.User != nil || u.Scheme != "https" && u.Scheme != "http" {
		return "", errors.New("want HOST[:PORT] or http(s)://HOST[:PORT], without a login")
	}
	if u.Host == "docker.io" {
		u.Host = "registry-1.docker.io"
	}
	return u.Scheme + "://" + u.Host, nil
}
