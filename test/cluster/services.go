package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// Pods reach Services in the usual way. kube-proxy on each node forwards connections to a Service's address to one of
// its Pods. One CoreDNS next to the API server resolves the names of Services.
const (
	services  = "10.96.0.0/16" // of each cluster
	serviceIP = "10.96.0.1"    // of each cluster's API server
	dnsIP     = "10.96.0.10"   // of each cluster's DNS
	domain    = "cluster.local"

	dnsReadyPort = "8181"
)

// writeCorefile writes the configuration of CoreDNS, and returns its path. CoreDNS refuses names outside of the
// cluster.
func (c *ControlPlane) writeCorefile(ip string) (string, error) {
	name := filepath.Join(c.dir, "Corefile")
	text := fmt.Sprintf(`. {
  bind %s
  errors
  ready %s
  kubernetes %s in-addr.arpa {
    kubeconfig %s
  }
}
`, ip, net.JoinHostPort(ip, dnsReadyPort), domain, c.Kubeconfig(Admin))
	return name, os.WriteFile(name, []byte(text), 0o644)
}

// startDNS creates the Service for the cluster's DNS. It returns when CoreDNS has read the Services of the cluster.
func (c *Cluster) startDNS(ctx context.Context) error {
	client, err := c.Client()
	if err != nil {
		return err
	}
	const name, space = "kube-dns", metav1.NamespaceSystem
	service := &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec: corev1.ServiceSpec{ClusterIP: c.options.address(dnsIP), Ports: []corev1.ServicePort{
			{Name: "dns", Protocol: corev1.ProtocolUDP, Port: 53}, {Name: "dns-tcp", Protocol: corev1.ProtocolTCP, Port: 53},
		}},
	}
	ip := c.options.address(c.host.ip)
	slice := &discoveryv1.EndpointSlice{
		ObjectMeta:  metav1.ObjectMeta{Name: name, Labels: map[string]string{discoveryv1.LabelServiceName: name}},
		AddressType: discoveryv1.AddressTypeIPv4,
		Endpoints:   []discoveryv1.Endpoint{{Addresses: []string{ip}}},
	}
	if c.options.IPv6 {
		slice.AddressType = discoveryv1.AddressTypeIPv6
	}
	for _, p := range service.Spec.Ports {
		slice.Ports = append(slice.Ports, discoveryv1.EndpointPort{Name: &p.Name, Protocol: &p.Protocol, Port: &p.Port})
	}
	// The API server is ready before it has created its namespaces and the address range of Services.
	err = poll(ctx, "the Service of the DNS", func(ctx context.Context) error {
		_, err := client.CoreV1().Services(space).Create(ctx, service, metav1.CreateOptions{})
		if apierrors.IsAlreadyExists(err) {
			return nil
		}
		return err
	})
	if err != nil {
		return err
	}
	if _, err := client.DiscoveryV1().EndpointSlices(space).Create(ctx, slice, metav1.CreateOptions{}); err != nil {
		return err
	}
	return awaitHealth(ctx, c.DNS, "http://"+net.JoinHostPort(ip, dnsReadyPort)+"/ready")
}

// newProxy returns the node's kube-proxy. It does not change the kernel's limits, which belong to the whole machine.
func (n *Node) newProxy() *Process {
	c := n.cluster
	mode := "nftables"
	if c.kubernetes.before(1, 31) {
		mode = "iptables"
	}
	return n.process(c.kubernetes, "kube-proxy", nil,
		"--kubeconfig="+c.Kubeconfig(proxyUser), "--hostname-override="+n.Name, "--proxy-mode="+mode,
		"--cluster-cidr="+c.options.address(c.world.cfg.Slot.podRange(c.number, 0, 16)),
		"--conntrack-max-per-core=0", "--conntrack-tcp-timeout-established=0", "--conntrack-tcp-timeout-close-wait=0",
	)
}

// awaitServices waits until the node can reach Services.
func (n *Node) awaitServices(ctx context.Context) error {
	return awaitHealth(ctx, n.Proxy, "http://"+n.ipv4+":10256/healthz")
}

// awaitHealth waits until a program answers at url with status 200.
func awaitHealth(ctx context.Context, p *Process, url string) error {
	err := poll(ctx, p.Name+" to be well", func(ctx context.Context) error {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, http.NoBody)
		if err != nil {
			return wait.Final(err)
		}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			return err
		}
		resp.Body.Close()
		if resp.StatusCode != http.StatusOK {
			return errors.New(resp.Status)
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("%w; its log %s ends with\n%s", err, p.Log, tail(p.Log))
	}
	return nil
}
