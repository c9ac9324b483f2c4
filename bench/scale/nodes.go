package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/tracker/client"
	"github.com/shoal-project/shoal/tracker/wire"
)

// These are as in package peer.
const (
	announceEvery, reportEvery, pollTime = 5 * time.Second, 10 * time.Second, 30 * time.Second
	announceTimeout                      = 30 * time.Second
	reportedAdapters                     = 64
)

// quietTime is how long nodes can hold back what they repeat. The tracker would lose them after 20 s.
const quietTime = 13 * time.Second

// nodes are all simulated nodes.
type nodes struct {
	all []*node
	// inMemory is what all of them report about their models.
	inMemory atomic.Bool
	// quietFrom begins a quietTime, in which the bytes of a single change can be counted.
	quietFrom atomic.Pointer[time.Time]

	dropped, failedCalls atomic.Int64
	lastFailure          atomic.Pointer[error]
	blobs                sync.Map // by the name of a model
}

func (all *nodes) noteFailure(err error) {
	all.lastFailure.Store(&err)
	all.failedCalls.Add(1)
}

// postpone extends a pause that would end in the quiet time.
func (all *nodes) postpone(pause time.Duration) time.Duration {
	if from := all.quietFrom.Load(); from != nil {
		if late := time.Since(*from) + pause; late >= 0 && late < quietTime {
			return pause + quietTime
		}
	}
	return pause
}

func (all *nodes) blobsOf(name string) []wire.CompleteBlob {
	if known, ok := all.blobs.Load(name); ok {
		return known.([]wire.CompleteBlob)
	}
	var blobs []wire.CompleteBlob
	for i, size := range layerSizes(name) {
		hash := digest.FromString(fmt.Sprint(name, "/", i)).Encoded()
		blobs = append(blobs, wire.CompleteBlob{Key: hash + "-" + hash, Size: size})
	}
	all.blobs.Store(name, blobs)
	return blobs
}

// node sends what an idle peer sends.
type node struct {
	fleet   *nodes
	index   int
	tracker *client.Client

	desired, selected atomic.Pointer[wire.DesiredReply]
}

func nodeName(i int) string {
	return fmt.Sprintf("ip-10-100-%d-%d.us-west-2.compute.internal", 100+i/100, 100+i%100)
}

func (r *region) startNode(ctx context.Context, i int) error {
	dir, err := r.issue(certs.Node, nodeName(i))
	if err != nil {
		return err
	}
	bundle, err := certs.Load(dir)
	if err != nil {
		return err
	}
	c, err := client.New(client.Config{URL: r.trackerURL, TLS: bundle.Client(certs.Tracker)})
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, c.Close)
	n := &node{fleet: &r.nodes, index: i, tracker: c}
	n.desired.Store(&wire.DesiredReply{})
	n.selected.Store(&wire.DesiredReply{})
	r.nodes.all = append(r.nodes.all, n)
	selector := fmt.Sprint("group=", i%(r.Adapters/groupSize))
	r.running.Go(func() {
		n.follow(ctx, &n.desired, func(ctx context.Context, revision string) (wire.DesiredReply, error) {
			return c.Desired(ctx, nodeName(i), revision, r.nodes.postpone(pollTime))
		})
	})
	r.running.Go(func() {
		n.follow(ctx, &n.selected, func(ctx context.Context, revision string) (wire.DesiredReply, error) {
			return c.Selection(ctx, namespace, selector, revision, r.nodes.postpone(pollTime))
		})
	})
	r.running.Go(func() { n.repeat(ctx, announceEvery, 10*time.Second, n.announce) })
	r.running.Go(func() { n.repeat(ctx, reportEvery, 2500*time.Millisecond, n.report) })
	return nil
}

type poll = func(ctx context.Context, revision string) (wire.DesiredReply, error)

func (n *node) follow(ctx context.Context, last *atomic.Pointer[wire.DesiredReply], ask poll) {
	pauses := retry.Policy{Base: 500 * time.Millisecond, Max: 5 * time.Second}
	client.Follower{
		Ask: ask,
		Apply: func(set wire.DesiredReply, changed bool) error {
			if !changed {
				return nil
			}
			before := last.Swap(&set)
			if !slices.Equal(before.PodImages, set.PodImages) {
				_ = n.report(ctx) // the next report says the same
			}
			for _, had := range before.Models {
				if !slices.ContainsFunc(set.Models, func(m wire.DesiredModel) bool { return m.Name == had.Name }) {
					n.fleet.dropped.Add(1)
				}
			}
			return nil
		},
		Failed: func(err error, before int) time.Duration {
			n.fleet.noteFailure(err)
			return retry.Jitter(pauses.Backoff(before))
		},
	}.Run(ctx)
}

func (n *node) repeat(ctx context.Context, every, afterError time.Duration, call func(context.Context) error) {
	for pause := rand.N(every); retry.Sleep(ctx, n.fleet.postpone(pause)) == nil; {
		pause = every
		if err := call(ctx); err != nil {
			n.fleet.noteFailure(err)
			pause = retry.Jitter(afterError)
		}
	}
}

func (n *node) announce(ctx context.Context) error {
	batch := wire.BatchAnnounce{
		Node: nodeName(n.index), Zone: fmt.Sprint("zone-", n.index%3),
		Addr: fmt.Sprintf("10.100.%d.%d:7072", 100+n.index/100, 100+n.index%100),
	}
	for _, set := range []*wire.DesiredReply{n.selected.Load(), n.desired.Load()} {
		for i := range set.Models {
			batch.Blobs = append(batch.Blobs, n.fleet.blobsOf(set.Models[i].Name)...)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, announceTimeout)
	defer cancel()
	replies, err := n.tracker.AnnounceAll(ctx, batch)
	if slices.Contains(replies, nil) {
		return fmt.Errorf("the tracker refuses a blob of %s", batch.Node)
	}
	return err
}

func (n *node) report(ctx context.Context) error {
	p := wire.Progress{Node: nodeName(n.index), FetchesImages: true}
	p.Disk = wire.Disk{Size: 4e12, Free: rand.Int64N(1e12), Stored: 3e12, Room: 5e11, WriteRate: 1e9, LinkRate: 3e9}
	add := func(m wire.DesiredModel, inMemory bool) {
		ready := wire.ModelProgress{Name: m.Name, Reference: m.Reference, State: "Ready", Bytes: 8e10, Total: 8e10}
		ready.Digest = m.Reference[len(m.Reference)-len("sha256:")-64:]
		if inMemory {
			ready.InMemoryBytes = ready.Total
		}
		p.Models = append(p.Models, ready)
	}
	for i, m := range n.selected.Load().Models {
		if i < reportedAdapters {
			add(m, true)
		} else {
			p.Unused = append(p.Unused, wire.ImageID(m.Reference))
		}
	}
	for _, m := range n.desired.Load().Models {
		add(m, n.fleet.inMemory.Load())
	}
	for _, m := range slices.Concat(n.selected.Load().Models, n.desired.Load().Models) {
		p.Uses = append(p.Uses, wire.Use{Model: m.Name, Pods: 1})
	}
	for _, image := range n.desired.Load().PodImages {
		p.Images = append(p.Images, wire.ImageProgress{Reference: image, State: wire.ImagePulled})
	}
	return n.tracker.Report(ctx, p)
}
