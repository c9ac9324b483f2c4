package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/testbed/sample"
)

// comparison is one line of the benchmark. measure does one run. The region is reset afterwards.
type comparison struct {
	name, what string
	measure    func(*region, context.Context) (figures, error)
	plaintext  bool
	onlyByName bool // it does not suit every machine
}

var comparisons = []comparison{
	{name: "cold", what: "one node through an empty mirror, and the same with 20 ms to the tracker", measure: (*region).compareCold},
	{name: "capped", what: "the same from a registry that limits each connection", measure: (*region).compareCapped},
	{name: "connections", what: "one file from a mirror or neighbour whose connections carry a sixteenth each: share of the speed", measure: (*region).compareConnections},
	{name: "proof", what: "a registry that nobody configured: the first node, and a later one beside an empty mirror", measure: (*region).compareProof},
	{name: "busy", what: "a Pod waits beside a busy node that has the model (needs root and two CPUs)", measure: (*region).compareBusy},
	{name: "disk", what: "the disk of a node, its mirror or its neighbour writes 125 MB/s (needs root)", measure: (*region).compareDisk},
	{name: "dirty", what: "such a node, and a model of twice the machine's limit for dirty pages (only with --only)", measure: (*region).compareDirty, onlyByName: true},
	{name: "dirty-disk", what: "the same with half of --size as a limit for that disk (needs Linux 6.2; only with --only)", measure: (*region).compareDirtyDisk, onlyByName: true},
	{name: "load", what: "an engine loads a node's copy, beside one in pages of 2 MiB: at once, after the sync, and after a preload", measure: (*region).compareLoad},
	{name: "floor", what: "CPU time of a node, from a mirror and from a neighbour", measure: (*region).compareFloor},
	{name: "mirror", what: "CPU time of an empty mirror, beside a proxy that only hashes, writes and sends", measure: (*region).compareMirror},
	{name: "libtorrent", what: "from one node to another without TLS", measure: (*region).compareLibtorrent, plaintext: true},
	{name: "swarm", what: "eight nodes: time in the lock of the torrent library", measure: (*region).measureSwarm},
	{name: "lock", what: "time in that lock with 4, 8 and 16 nodes, and the ratio of 16 to 4", measure: (*region).compareLock},
	{name: "growth", what: "CPU time of a node among 16 and among 8, and the share of bytes that came by ranges", measure: (*region).compareGrowth},
	{name: "mixed", what: "six nodes in two zones, half of them of the other release (needs --before)", measure: (*region).measureMixed},
	{name: "copy", what: "shoal copy of one file to a registry that is 100 ms away", measure: (*region).compareCopy},
	{name: "pull", what: "shoal pull of one file and of 16, also with limited connections", measure: (*region).comparePull},
	{name: "push", what: "shoal push of one file and of 16", measure: (*region).comparePush},
}

// cappedLink is a connection to an object store. These give 50 to 100 MB/s; the rate is scaled down, so that two CPUs
// can fill many connections.
var cappedLink = link{rate: 6e6}

// deliverCold brings a model through a new mirror to a new node.
func (r *region) deliverCold(ctx context.Context, m *modelImage, upstream string, o nodeOptions) (delivery, error) {
	if err := r.startMirror(ctx, upstream); err != nil {
		return delivery{}, err
	}
	n, err := r.startNode(ctx, o)
	if err != nil {
		return delivery{}, err
	}
	return r.deliver(ctx, m, n)
}

func (r *region) compareCold(ctx context.Context) (figures, error) {
	m, err := r.pushed(ctx, shape{r.size, 4})
	if err != nil {
		return nil, err
	}
	aria2, aria2Err := r.downloadByAria2(ctx, m, r.registry)
	plain, plainErr := r.downloadPlainly(ctx, m, r.registry, 8)
	near, err := r.deliverCold(ctx, m, r.registry, nodeOptions{})
	if err := errors.Join(aria2Err, plainErr, err, r.reset(ctx)); err != nil {
		return nil, err
	}
	tracker, err := r.through(ctx, link{roundTrip: 20 * time.Millisecond}, r.Tracker.Addr())
	if err != nil {
		return nil, err
	}
	far, err := r.deliverCold(ctx, m, r.registry, nodeOptions{tracker: tracker})
	return figures{
		"plain": near.seconds / plain, "aria2": near.seconds / aria2, "far_tracker": far.seconds / near.seconds,
		"mb_s": float64(m.size) / 1e6 / near.seconds, "tracker_calls": near.trackerCalls, "registry_copies": near.registryCopies,
		"mirror_cpu": near.mirrorCPU, "memory": near.memory,
	}, err
}

func (r *region) compareCapped(ctx context.Context) (figures, error) {
	got := figures{}
	for _, files := range []int{4, 1} {
		m, err := r.pushed(ctx, shape{r.size, files})
		if err != nil {
			return nil, err
		}
		capped, err := r.through(ctx, cappedLink, r.registry)
		if err != nil {
			return nil, err
		}
		plain, plainErr := r.downloadPlainly(ctx, m, capped, 16)
		d, err := r.deliverCold(ctx, m, capped, nodeOptions{})
		if err := errors.Join(plainErr, err, r.reset(ctx)); err != nil {
			return nil, err
		}
		got[fmt.Sprint("plain_", files)] = d.seconds / plain
	}
	return got, nil
}

// deliverOnward starts another node, which gets a model from the earlier ones. The mirror is
// emptied first, or the node would try whether it is faster.
func (r *region) deliverOnward(ctx context.Context, m *modelImage) (delivery, error) {
	if err := r.emptyMirror(ctx); err != nil {
		return delivery{}, err
	}
	d, err := r.deliverToNewNode(ctx, m)
	if err == nil && d.mirrorCopies > 0.01 {
		err = fmt.Errorf("%.2f copies came from the mirror instead of the other node", d.mirrorCopies)
	}
	return d, err
}

func (r *region) compareFloor(ctx context.Context) (figures, error) {
	m, err := r.pushed(ctx, shape{r.size, 4})
	if err != nil {
		return nil, err
	}
	first, firstErr := r.deliverCold(ctx, m, r.registry, nodeOptions{})
	floor, err := r.measureFloor(ctx, m)
	if err := errors.Join(firstErr, err); err != nil {
		return nil, err
	}
	second, err := r.deliverOnward(ctx, m)
	return figures{
		"from_mirror": first.nodeCPU / floor, "from_peer": second.nodeCPU / floor, "floor_cpu": floor, "node_cpu": second.nodeCPU,
		"mb_s": float64(m.size) / 1e6 / second.seconds,
	}, err
}

func (r *region) compareLibtorrent(ctx context.Context) (figures, error) {
	m, err := r.pushed(ctx, shape{r.size, 1})
	if err != nil {
		return nil, err
	}
	_, firstErr := r.deliverCold(ctx, m, r.registry, nodeOptions{})
	other, err := r.sendByLibtorrent(ctx, m)
	if err := errors.Join(firstErr, err); err != nil {
		return nil, err
	}
	d, err := r.deliverOnward(ctx, m)
	return figures{"time": d.seconds / other, "mb_s": float64(m.size) / 1e6 / d.seconds}, err
}

// writeToNewRegistry runs a command that writes to an empty registry. command gets the reference to write.
func (r *region) writeToNewRegistry(ctx context.Context, over link, command func(to string) []string) (u usage, err error) {
	addr, stop, err := startRegistry(ctx, r.runPath("target"))
	if err != nil {
		return u, err
	}
	defer func() { err = errors.Join(err, stop(), sample.Remove(r.path("cache"))) }()
	if over != (link{}) {
		if addr, err = r.through(ctx, over, addr); err != nil {
			return u, err
		}
	}
	return r.timed(ctx, command(addr+"/model:v1")...)
}

func (r *region) compareCopy(ctx context.Context) (figures, error) {
	m, err := r.pushed(ctx, shape{r.size, 1})
	if err != nil {
		return nil, err
	}
	copyWith := func(program string) (usage, error) {
		return r.writeToNewRegistry(ctx, link{roundTrip: 100 * time.Millisecond}, func(to string) []string {
			return []string{program, "copy", m.reference(r.registry), to}
		})
	}
	crane, craneErr := copyWith(r.flags.crane)
	shoal, err := copyWith(r.shoal)
	return figures{"crane": shoal.seconds / crane.seconds, "seconds": shoal.seconds}, errors.Join(craneErr, err)
}

func (r *region) comparePush(ctx context.Context) (figures, error) {
	var took []usage
	for _, files := range []int{1, 16} {
		m, err := r.pushed(ctx, shape{r.size, files})
		if err != nil {
			return nil, err
		}
		u, err := r.writeToNewRegistry(ctx, link{}, func(to string) []string { return []string{r.shoal, "push", m.dir, to} })
		if err != nil {
			return nil, err
		}
		took = append(took, u)
	}
	return figures{
		"one_file": took[0].seconds / took[1].seconds, "mb_s": float64(r.size) / 1e6 / took[0].seconds,
		"cpu": took[0].cpu / (float64(r.size) / (1 << 30)),
	}, nil
}

// pull returns what shoal pull needs for a model.
func (r *region) pull(ctx context.Context, of shape, registry string) (usage, error) {
	m, err := r.pushed(ctx, of)
	if err != nil {
		return usage{}, err
	}
	dir := r.path("pulled")
	u, err := r.timed(ctx, r.shoal, "pull", m.reference(registry), dir)
	if err != nil {
		return u, err
	}
	return u, errors.Join(sample.Check(ctx, dir, m.sums), sample.Remove(dir))
}

func (r *region) comparePull(ctx context.Context) (figures, error) {
	capped, err := r.through(ctx, link{rate: 4 * cappedLink.rate}, r.registry)
	if err != nil {
		return nil, err
	}
	got := figures{}
	for name, registry := range map[string]string{"": r.registry, "capped_": capped} {
		of := shape{r.size, 1}
		one, oneErr := r.pull(ctx, of, registry)
		shards, err := r.pull(ctx, shape{r.size, 16}, registry)
		if err := errors.Join(oneErr, err); err != nil {
			return nil, err
		}
		aria2, err := r.downloadByAria2(ctx, r.model[of], registry)
		if err != nil {
			return nil, err
		}
		got[name+"one_file"], got[name+"aria2"] = one.seconds/shards.seconds, one.seconds/aria2
	}
	return got, nil
}
