package e2e

import (
	"path"

	"github.com/shoal-project/shoal/test/cluster"
)

// privateCAPulls pulls ordinary images on a node from two registries with private CAs. The node has both CAs in
// /etc/docker/certs.d, the second folder of eksConfigPath.
type privateCAPulls struct {
	p      *platform
	puller *puller
	// known is an upstream of the mirror, which trusts its CA. Shoal's values say nothing about unknown.
	known, unknown *cluster.Registry
	pushed         byte // the number of images so far
}

// privateCAImageSize is the size of the file in each of these images.
const privateCAImageSize = 2 << 20

func (p *platform) privateCAImages(n *cluster.Node) *privateCAPulls {
	p.t.Helper()
	pulls := &privateCAPulls{
		p: p, puller: newPuller(p.t, n, byLocal), // as on EKS; the other way reads only a config_path with one folder
		known:   p.addRegistry("known", cluster.RegistryOptions{TLS: true}),
		unknown: p.addRegistry("unknown", cluster.RegistryOptions{TLS: true}),
	}
	p.cas += p.authorityOf(pulls.known)
	p.upstreams = append(p.upstreams, map[string]any{"name": pulls.known.Host})
	for _, r := range []*cluster.Registry{pulls.known, pulls.unknown} {
		must(p.t, n.WriteFile(within(p.t), path.Join("/etc/docker/certs.d", r.Host, "ca.crt"), p.authorityOf(r)))
	}
	return pulls
}

// pull pushes an image with a new layer, and pulls it.
func (c *privateCAPulls) pull(r *cluster.Registry, tag string) {
	t := c.p.t
	t.Helper()
	c.pushed++
	repo := repository(t, r, "team/app:"+tag, "", "")
	image := cluster.Image{Entrypoint: []string{"/data"}, Layers: []cluster.Files{{"data": randomFile(t, 100+c.pushed, privateCAImageSize)}}}
	_, _, err := image.Push(within(t), repo)
	must(t, err)
	if err := c.puller.pull(t.Context(), repo.Reference.String(), nil); err != nil {
		t.Errorf("pull %s: %v", repo.Reference, err)
	}
}

// pullDirectly pulls from both registries while Shoal is not installed.
func (c *privateCAPulls) pullDirectly(tag string) {
	c.p.t.Helper()
	c.pull(c.known, tag)
	c.pull(c.unknown, tag)
}

// pullWithShoal pulls from both registries. The image that the mirror can read has to come through the peer.
func (c *privateCAPulls) pullWithShoal() {
	c.p.t.Helper()
	c.p.awaitMetric(c.puller.node, "shoal_endpoint_containerd_configured", 1)
	c.pull(c.known, "during")
	c.p.awaitMetric(c.puller.node, "shoal_endpoint_sent_bytes_total", privateCAImageSize)
	c.pull(c.unknown, "during")
}
