package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/testkit/testbed/regiontest"
	"github.com/shoal-project/shoal/internal/testkit/testbed/sample"
	"github.com/shoal-project/shoal/tracker/wire"
)

// row compares ways to move one model. The fastest of the rivals counts.
type row struct {
	name, what     string
	files          int
	mib            int64
	source, target side
	fromModelHub   bool
	own, rivals    []way
}

type way struct {
	name string
	run  func(*site, context.Context) (time.Duration, error)
}

var (
	downloaders = []way{{"aria2", (*site).aria2}}
	copiers     = []way{{"skopeo", (*site).skopeo}, {"crane", (*site).crane}}
)

// The longest rows come first.
var rows = []row{
	{
		name: "shards", what: "the hub copies 16 files to far, with and without BBR", files: 16, mib: 272, target: far,
		own: []way{{"shoal", hubCopy()}, {"no_bbr", hubCopy("--no-bbr")}}, rivals: copiers,
	},
	{
		name: "copy", what: "shoal copy of one file to far", files: 1, mib: 32, target: far,
		own: []way{{"shoal", (*site).copyImage}}, rivals: copiers,
	},
	{
		name: "small", what: "shoal push of 16 small files from a far model hub", files: 16, mib: 96, fromModelHub: true,
		own: []way{{"shoal", (*site).push}}, rivals: downloaders,
	},
	{
		name: "mirror", what: "a node gets one file from far through an empty mirror", files: 1, mib: 96, source: far,
		own: []way{{"shoal", (*site).deliver}}, rivals: downloaders,
	},
	{
		name: "pull", what: "shoal pull of one file from far", files: 1, mib: 96, source: far,
		own: []way{{"shoal", (*site).pull}}, rivals: downloaders,
	},
	{
		name: "push", what: "shoal push of one file from a far model hub", files: 1, mib: 96, fromModelHub: true,
		own: []way{{"shoal", (*site).push}}, rivals: downloaders,
	},
}

func (s *site) pull(ctx context.Context) (time.Duration, error) {
	return s.timedPull(ctx, s.source.host)
}

func (s *site) push(ctx context.Context) (time.Duration, error) {
	return s.timedUpload(ctx, s.flags.shoal, "push", "hf://"+hubModel, s.target.host+image)
}

func (s *site) copyImage(ctx context.Context) (time.Duration, error) {
	return s.timedUpload(ctx, s.flags.shoal, "copy", s.source.host+image, s.target.host+image)
}

func (s *site) skopeo(ctx context.Context) (time.Duration, error) {
	return s.timedUpload(ctx, "skopeo", "--insecure-policy", "copy", "--all", "--preserve-digests",
		"docker://"+s.source.host+image, "docker://"+s.target.host+image)
}

func (s *site) crane(ctx context.Context) (time.Duration, error) {
	return s.timedUpload(ctx, s.flags.crane, "copy", s.source.host+image, s.target.host+image)
}

// aria2 has 16 connections in all. It is given its token and the addresses, and checks no hash.
func (s *site) aria2(ctx context.Context) (time.Duration, error) {
	urls, err := s.downloads()
	if err != nil {
		return 0, err
	}
	var list strings.Builder
	for i, url := range urls {
		fmt.Fprintf(&list, "%s\n out=%d\n", url, i)
		if !s.row.fromModelHub {
			list.WriteString(" header=Authorization: Bearer any\n")
		}
	}
	if err := os.WriteFile(s.path("run", "urls"), []byte(list.String()), 0o644); err != nil {
		return 0, err
	}
	return s.timed(ctx, "aria2c", "--input-file="+s.path("run", "urls"), "--dir="+s.path("run", "got"),
		"--ca-certificate="+s.path("ca.pem"), "--file-allocation=none", "--stderr",
		"--min-split-size=1M", "--max-connection-per-server=16", "--max-concurrent-downloads=16",
		fmt.Sprint("--split=", (15+len(urls))/len(urls))) // small files share a layer
}

// downloads returns the addresses of the model's files, or of their layers.
func (s *site) downloads() (urls []string, err error) {
	if s.row.fromModelHub {
		return s.hubFiles, nil
	}
	blobs, err := filepath.Glob(s.source.dir + "/*/*")
	for _, dir := range blobs {
		if info, err := os.Stat(dir + "/data"); err == nil && info.Size() >= s.row.mib<<20/int64(s.row.files) {
			urls = append(urls, "https://"+s.source.host+"/v2/model/blobs/sha256:"+filepath.Base(dir))
		}
	}
	if len(urls) == 0 {
		return nil, errors.Join(err, fmt.Errorf("no layers in %s", s.source.dir))
	}
	return urls, nil
}

// trackerStart is how long a new tracker delays its leases.
const trackerStart = 5500 * time.Millisecond

// deliver measures from the desired set until the model is available on a node. The node has got a
// tiny model from the near registry before, so the mirror has never talked to the far one.
func (s *site) deliver(ctx context.Context) (time.Duration, error) {
	r := &regiontest.Region{Shoal: s.flags.shoal, Dir: s.path("run", "region"), Place: s.place}
	defer r.Close()
	node, err := s.startRegion(ctx, r)
	if err != nil {
		return 0, err
	}
	wanted := wire.DesiredModel{Name: "model", Reference: s.source.host + image, Nodes: []string{node.Name}}
	began := time.Now()
	if err := r.Control.SetDesired(ctx, wire.Desired{Models: []wire.DesiredModel{wanted}}); err != nil {
		return 0, err
	}
	if _, err := regiontest.AwaitModels(ctx, 50*time.Millisecond, []string{wanted.Name}, node); err != nil {
		return 0, err
	}
	return time.Since(began), sample.Check(ctx, node.ModelDir(wanted.Name), s.sums)
}

func (s *site) startRegion(ctx context.Context, r *regiontest.Region) (node *regiontest.Daemon, err error) {
	tiny := s.target.direct + "/tiny:v1"
	if _, err := sample.Make(ctx, s.path("run", "tiny"), 1<<10, 1, 2); err != nil {
		return nil, err
	}
	if err := errors.Join(r.Run(ctx, "push", s.path("run", "tiny"), tiny), r.StartTracker(ctx)); err != nil {
		return nil, err
	}
	upstream := "--upstream=" + s.source.host + "=https://" + s.source.host
	if err := r.NewMirror("mirror", "--keep-free=1MiB", upstream, regiontest.Upstream(s.target.direct)).Start(ctx); err != nil {
		return nil, err
	}
	node = r.NewNode("node", "--keep-free=1MiB", regiontest.NoYield, "--model=tiny="+tiny)
	if err := node.Start(ctx); err != nil {
		return nil, err
	}
	if _, err := regiontest.AwaitModels(ctx, 50*time.Millisecond, []string{"tiny"}, node); err != nil {
		return nil, err
	}
	return node, retry.Sleep(ctx, trackerStart)
}
