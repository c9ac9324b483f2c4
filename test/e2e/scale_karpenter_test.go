package e2e

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/shoal-project/shoal/test/cluster"
)

// karpenterFolder has what make e2e-karpenter builds.
var karpenterFolder = os.Getenv("SHOAL_KARPENTER")

// karpenter is Karpenter with its provider for tests, kwok, which only creates Node objects.
type karpenter struct{ metrics string }

// karpenterPool leaves disruption at its defaults, so Karpenter removes a node as soon as it finds it empty.
const karpenterPool = `apiVersion: karpenter.kwok.sh/v1alpha1
kind: KWOKNodeClass
metadata: {name: gpu}
spec: {nodeRegistrationDelay: 12s} # longer than a round
---
apiVersion: karpenter.sh/v1
kind: NodePool
metadata: {name: gpu}
spec:
  template:
    metadata:
      labels: {%s: gpu}
    spec:
      nodeClassRef: {group: karpenter.kwok.sh, kind: KWOKNodeClass, name: gpu}
      requirements: [{key: %s, operator: In, values: [spot, on-demand]}]
      taints: [{key: %s, value: %s, effect: %s}]
`

func startKarpenter(p *platform) karpenter {
	t := p.t
	t.Helper()
	folder, err := filepath.Abs(karpenterFolder)
	must(t, err)
	p.run("kubectl", "apply", "--server-side", "--filename", filepath.Join(folder, "crds"))
	p.run("kubectl", "wait", "--for=condition=Established", "crd", "--all")
	p.apply(fmt.Sprintf(karpenterPool, poolLabel, capacityType, poolTaint.Key, poolTaint.Value, poolTaint.Effect))

	instanceTypes, err := filepath.Abs("testdata/karpenter-instance-types.json")
	must(t, err)
	host, err := p.world.AddHost(within(t), "karpenter")
	must(t, err)
	k := karpenter{metrics: "http://" + host.IP + ":8080/metrics"}
	process, err := host.Start(within(t), "karpenter", answers(k.metrics),
		"env", "KUBECONFIG="+p.cluster.Kubeconfig(cluster.Admin), filepath.Join(folder, "bin/kwok"),
		"--disable-leader-election", "--instance-types-file-path="+instanceTypes)
	must(t, err)
	t.Cleanup(func() {
		if t.Failed() {
			log, _ := os.ReadFile(process.Log) // whatever there is
			t.Logf("the end of Karpenter's log:\n%s", log[max(0, len(log)-16<<10):])
		}
	})
	return k
}

// advance only reads Karpenter's counters. A round is a search for nodes to remove, which happens every ten seconds.
func (k karpenter) advance(ctx context.Context) (rounds, asked int, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, k.metrics, http.NoBody)
	if err != nil {
		return 0, 0, err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, 0, err
	}
	defer resp.Body.Close()
	page, err := io.ReadAll(resp.Body)
	if err != nil {
		return 0, 0, err
	}
	for line := range strings.Lines(string(page)) {
		var sum *int
		switch {
		case strings.HasPrefix(line, "karpenter_voluntary_disruption_decision_evaluation_duration_seconds_count{") &&
			strings.Contains(line, `reason="empty"`):
			sum = &rounds
		case strings.HasPrefix(line, "karpenter_nodeclaims_created_total{"):
			sum = &asked
		default:
			continue
		}
		_, value, _ := strings.Cut(strings.TrimSpace(line), "} ")
		count, err := strconv.Atoi(value)
		if err != nil {
			return 0, 0, err
		}
		*sum += count
	}
	return rounds, asked, nil
}
