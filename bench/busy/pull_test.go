package busy

import (
	"bufio"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"github.com/shoal-project/shoal/internal/testkit/testbed/regiontest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// runHog uses a whole CPU until ctx ends.
func runHog(ctx context.Context, _ []string) error {
	for ctx.Err() == nil {
	}
	return nil
}

// runPull downloads the layers of an image like containerd does: in parallel, and it writes and hashes each of them. args are the
// folder for the layers, the hosts.toml of a node ("" for the registry itself), and the URLs of the layers. It prints the time.
func runPull(ctx context.Context, args []string) error {
	dir, hosts, urls := args[0], args[1], args[2:]
	client := http.DefaultClient
	if hosts != "" {
		_, transport, err := regiontest.ReadHosts(hosts)
		if err != nil {
			return err
		}
		client = &http.Client{Transport: transport}
	}
	began := time.Now()
	group, ctx := errgroup.WithContext(ctx)
	for _, url := range urls {
		group.Go(func() error {
			req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, http.NoBody)
			if err != nil {
				return err
			}
			resp, err := client.Do(req)
			if err != nil {
				return err
			}
			defer resp.Body.Close()
			f, err := os.CreateTemp(dir, "layer-*")
			if err != nil {
				return err
			}
			sum := sha256.New()
			_, err = io.Copy(io.MultiWriter(f, sum), resp.Body)
			if got := hex.EncodeToString(sum.Sum(nil)); err == nil && !strings.Contains(url, got) {
				err = fmt.Errorf("%s: %s: the content is %s", url, resp.Status, got)
			}
			return errors.Join(err, f.Close())
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}
	fmt.Println(time.Since(began))
	return nil
}

// BenchmarkPull logs how long a pull takes from the registry itself and through the peer, on a node with an idle and with a busy
// CPU. For numbers to publish, set the size of an image with SHOAL_BENCH_PULL_MIB; the result is then the median of five pulls.
func BenchmarkPull(b *testing.B) {
	mib, rounds, warmUp := int64(8), 1, time.Duration(0)
	if s := os.Getenv("SHOAL_BENCH_PULL_MIB"); s != "" {
		if _, err := fmt.Sscan(s, &mib); err != nil {
			b.Fatal(err)
		}
		rounds, warmUp = 5, 7*time.Second // a tracker grants no leases in the first seconds
	}
	if os.Getuid() != 0 || runtime.NumCPU() < 2 {
		b.Fatal("needs root, for priorities, and two CPUs")
	}
	onOtherCPUs(b) // the registry and everything else that would run on other machines
	r := newRegion(b)
	config := b.TempDir()
	onNodeCPU(b, func() {
		r.addNode("measured", "--containerd-config", config, "--containerd-registry", r.registry, "--containerd-listen", "127.0.0.1:0")
	})
	hosts := filepath.Join(config, r.registry, "hosts.toml")
	wait.Until(b, func() error { _, err := os.Stat(hosts); return err })
	endpoint, _, err := regiontest.ReadHosts(hosts)
	check(b, err)

	pull := func(through bool, layers []digest.Digest) time.Duration {
		args := []string{b.TempDir(), ""}
		base := "http://" + r.registry
		if through {
			args[1], base = hosts, endpoint
		}
		for _, d := range layers {
			args = append(args, fmt.Sprintf("%s/v2/models/m/blobs/%s?ns=%s", base, d, r.registry))
		}
		var took time.Duration
		onNodeCPU(b, func() {
			cmd, end := helper(b, "pull", args...)
			defer end.Close()
			out, err := cmd.StdoutPipe()
			if err != nil {
				b.Fatal(err)
			}
			if err := cmd.Start(); err != nil {
				b.Fatal(err)
			}
			line, _ := bufio.NewReader(out).ReadString('\n')
			if err := cmd.Wait(); err != nil {
				b.Fatal(err)
			}
			if took, err = time.ParseDuration(strings.TrimSpace(line)); err != nil {
				b.Fatal(err)
			}
		})
		return took
	}
	images := 0
	measure := func(what string) {
		var times [2][]time.Duration
		for range rounds {
			for i, through := range []bool{false, true} {
				images++
				var layers []digest.Digest
				for k, size := range []int64{mib << 20, mib << 18, 100 << 10} {
					layers = append(layers, r.pushBlob(size, byte(images), byte(k)))
				}
				times[i] = append(times[i], pull(through, layers))
			}
		}
		for i := range times {
			slices.Sort(times[i])
		}
		direct, through := times[0][len(times[0])/2], times[1][len(times[1])/2]
		b.Logf("%s: %d MiB take %v from the registry, %v through the peer (%.2f x); all %v", what, mib*5/4,
			direct.Round(time.Millisecond), through.Round(time.Millisecond), through.Seconds()/direct.Seconds(), times)
	}
	for began := time.Now(); time.Since(began) < warmUp; {
		images++
		pull(true, []digest.Digest{r.pushBlob(mib<<20, byte(images), 255)})
	}
	measure("idle CPU")
	for range 2 {
		onNodeCPU(b, func() {
			cmd, end := helper(b, "hog")
			if err := cmd.Start(); err != nil {
				b.Fatal(err)
			}
			b.Cleanup(func() {
				end.Close()
				_ = cmd.Wait()
			})
		})
	}
	measure("twice as many busy loops as CPUs")
}
