package snapshots

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	leasesapi "github.com/containerd/containerd/api/services/leases/v1"
	snapshotsapi "github.com/containerd/containerd/api/services/snapshots/v1"
	"github.com/containerd/containerd/api/types"
	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/identity"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/internal/model"
)

// Image is an image whose layers the node has.
type Image struct {
	Manifest digest.Digest
	// Dir is the folder with the files of all layers.
	Dir    string
	Layers []Layer
	// Reserve is called before containerd unpacks a layer. Its error ends Prepare.
	Reserve func(context.Context, Need) error
}

// Layer is a layer whose sha256 the caller has verified.
type Layer struct {
	ocispec.Descriptor
	// Files are those of a model image's layer. The caller has verified that the headers of the tar list exactly these.
	// Files is nil for the layer of an ordinary image.
	Files []model.TarFile
	// Open returns the bytes of the layer.
	Open func(context.Context) (io.ReadCloser, error)
}

// Prepared describes the snapshots of an image.
type Prepared struct {
	// SecondCopy says why containerd has files of its own. It is "" if they all are links to those in Image.Dir.
	SecondCopy string
	// Folders have the files of the second copy. There are none if this process cannot read them.
	Folders []string
	// SnapshotFolder is that of Need.
	SnapshotFolder string

	snapshotter, top, dir string
	linked                map[string][]model.TarFile // by the folder of their snapshot; nil for a second copy
}

// copiedLabel is a label of the snapshots that containerd has unpacked for Shoal. Its value is the reason.
const copiedLabel = "shoal.dev/copied"

// maxMountable is how many layers containerd surely can mount. Their folders have to fit into one page of mount options.
const maxMountable = 350

// chain is one call of Prepare.
type chain struct {
	*Client
	layout
	image     Image
	fileBytes int64 // the size of the files in image.Dir; 0 until it is needed
	lease     string
	done      []*snapshotsapi.Info // the snapshots that the lease holds, the lowest first
}

// Prepare makes sure that containerd has snapshots of all layers, and keeps them until Release. They consist of hard
// links to the files in Image.Dir. Where that is impossible, containerd unpacks the layers. An interrupted call is
// continued by the next one.
func (c *Client) Prepare(ctx context.Context, image Image) (_ Prepared, err error) {
	ctx = inNamespace(ctx)
	ch := &chain{Client: c, image: image, lease: modelLease + image.Manifest.Encoded()}
	ch.layout, err = c.findLayout(ctx)
	if err != nil {
		return Prepared{}, err
	}
	if err := ch.resume(ctx); err != nil {
		return Prepared{}, fmt.Errorf("read containerd's snapshots: %w", err)
	}
	defer func() { err = errors.Join(err, c.deleteLease(ctx, workLease)) }()
	for _, l := range image.Layers[len(ch.done):] {
		if err := ch.addLayer(ctx, l); err != nil {
			return Prepared{}, fmt.Errorf("give the layer %s to containerd: %w", l.Digest, err)
		}
	}
	return ch.describe(ctx)
}

// IsLost reports whether containerd answers, and does not have the snapshots any more.
func (c *Client) IsLost(ctx context.Context, p Prepared) bool {
	_, err := c.snapshots.Stat(inNamespace(ctx), &snapshotsapi.StatSnapshotRequest{Snapshotter: p.snapshotter, Key: p.top})
	return status.Code(err) == codes.NotFound
}

// resume finds the snapshots of earlier calls. The lease has one for each finished layer.
func (ch *chain) resume(ctx context.Context) error {
	if err := errors.Join(ch.deleteLease(ctx, workLease), ch.createLease(ctx, workLease), ch.createLease(ctx, ch.lease)); err != nil {
		return err
	}
	held, err := ch.leases.ListResources(ctx, &leasesapi.ListResourcesRequest{ID: ch.lease})
	if err != nil {
		return err
	}
	byParent := map[string]*snapshotsapi.Info{}
	for _, r := range held.GetResources() {
		if r.GetType() != ch.resourceType() {
			continue
		}
		info, err := ch.stat(ctx, r.GetID())
		if err == nil {
			byParent[info.GetParent()] = info
		} else if status.Code(err) != codes.NotFound {
			return err
		}
	}
	for byParent[ch.top()] != nil && len(ch.done) < len(ch.image.Layers) {
		ch.done = append(ch.done, byParent[ch.top()])
	}
	return nil
}

func (ch *chain) resourceType() string { return "snapshots/" + ch.snapshotter }

func (ch *chain) stat(ctx context.Context, name string) (*snapshotsapi.Info, error) {
	found, err := ch.snapshots.Stat(ctx, &snapshotsapi.StatSnapshotRequest{Snapshotter: ch.snapshotter, Key: name})
	return found.GetInfo(), err
}

// top returns the name of the last finished snapshot, or "".
func (ch *chain) top() string {
	if len(ch.done) == 0 {
		return ""
	}
	return ch.done[len(ch.done)-1].GetName()
}

// nextName returns the chain ID of the next layer. diffID is the sha256 of its uncompressed tar.
func (ch *chain) nextName(diffID digest.Digest) string {
	if len(ch.done) == 0 {
		return diffID.String()
	}
	return identity.ChainID([]digest.Digest{digest.Digest(ch.top()), diffID}).String()
}

// hold adds a snapshot to the model's lease and to ch.done. The error has the code NotFound if it does not exist.
func (ch *chain) hold(ctx context.Context, name string) error {
	resource := &leasesapi.Resource{ID: name, Type: ch.resourceType()}
	if _, err := ch.leases.AddResource(ctx, &leasesapi.AddResourceRequest{ID: ch.lease, Resource: resource}); err != nil {
		return err
	}
	info, err := ch.stat(ctx, name) // only now, because it could be collected until the lease has it
	if err == nil {
		ch.done = append(ch.done, info)
	}
	return err
}

// addLayer makes the snapshot of the next layer, unless containerd has it from another image.
func (ch *chain) addLayer(ctx context.Context, l Layer) error {
	whyNot := errors.New("the image was not packed by Shoal")
	if l.Files != nil {
		if err := ch.hold(ctx, ch.nextName(l.Digest)); status.Code(err) != codes.NotFound {
			return err
		}
		whyNot = fmt.Errorf("containerd uses the snapshotter %s instead of overlayfs", ch.snapshotter)
	}
	if l.Files != nil && ch.snapshotter == "overlayfs" {
		key, mounts, err := ch.begin(ctx)
		if err != nil {
			return err
		}
		whyNot = linkFiles(ch.image.Dir, writableFolder(mounts), l.Files)
		if whyNot == nil {
			return ch.commit(ctx, key, ch.nextName(l.Digest), nil)
		}
		if _, err := ch.snapshots.Remove(ctx, &snapshotsapi.RemoveSnapshotRequest{Snapshotter: ch.snapshotter, Key: key}); err != nil {
			return err
		}
	}
	reason := whyNot.Error()
	if err := ch.reserve(ctx, reason); err != nil {
		return err
	}
	key, mounts, err := ch.begin(ctx)
	if err != nil {
		return err
	}
	diffID, err := ch.unpack(ctx, l, mounts)
	if err != nil {
		return err
	}
	if err := ch.commit(ctx, key, ch.nextName(diffID), map[string]string{copiedLabel: reason[:min(len(reason), 1000)]}); err != nil {
		return err
	}
	// Without the lease, containerd removes the layer from its content store, where it would be a third copy.
	return errors.Join(ch.deleteLease(ctx, workLease), ch.createLease(ctx, workLease))
}

// reserve asks the caller for the space of all remaining layers.
func (ch *chain) reserve(ctx context.Context, why string) (err error) {
	if ch.fileBytes == 0 {
		ch.fileBytes, err = disk.BytesBelow(ch.image.Dir)
		if err != nil {
			return err
		}
	}
	need := ch.need(ch.image.Layers, len(ch.done), ch.fileBytes)
	need.Why = why
	return ch.image.Reserve(ctx, need)
}

// begin creates a writable snapshot on top of the finished ones.
func (ch *chain) begin(ctx context.Context) (key string, mounts []*types.Mount, err error) {
	key = fmt.Sprintf("%s-%d", ch.lease, len(ch.done))
	active, err := ch.snapshots.Prepare(withLease(ctx, workLease),
		&snapshotsapi.PrepareSnapshotRequest{Snapshotter: ch.snapshotter, Key: key, Parent: ch.top()})
	return key, active.GetMounts(), err
}

// commit gives a writable snapshot its name. If a pull was faster, its snapshot counts.
func (ch *chain) commit(ctx context.Context, key, name string, labels map[string]string) error {
	_, err := ch.snapshots.Commit(withLease(ctx, ch.lease),
		&snapshotsapi.CommitSnapshotRequest{Snapshotter: ch.snapshotter, Key: key, Name: name, Labels: labels})
	if err := ignore(codes.AlreadyExists, err); err != nil {
		return err
	}
	return ch.hold(ctx, name)
}

// layerFolders returns the folder of each snapshot, the lowest first. Only overlayfs has such folders. Other
// snapshotters give a view a device of its own, or even another copy.
func (ch *chain) layerFolders(ctx context.Context) ([]string, error) {
	if ch.snapshotter != "overlayfs" {
		return nil, nil
	}
	view, err := ch.snapshots.View(withLease(ctx, workLease),
		&snapshotsapi.ViewSnapshotRequest{Snapshotter: ch.snapshotter, Key: ch.lease + "-view", Parent: ch.top()})
	return lowerFolders(view.GetMounts()), err
}

// describe finds out which files Pods will read.
func (ch *chain) describe(ctx context.Context) (Prepared, error) {
	folders, err := ch.layerFolders(ctx)
	if err != nil {
		return Prepared{}, fmt.Errorf("look at containerd's snapshot: %w", err)
	}
	p := Prepared{snapshotter: ch.snapshotter, top: ch.top(), dir: ch.image.Dir}
	p.SnapshotFolder, _ = ch.visibleFolders()
	ch.replaceCopies(folders)
	if areLinked(ch.image, folders) {
		p.linked = map[string][]model.TarFile{}
		for i, folder := range folders {
			p.linked[folder] = ch.image.Layers[i].Files
		}
		return p, nil
	}
	for _, info := range ch.done {
		p.SecondCopy = cmp.Or(p.SecondCopy, info.GetLabels()[copiedLabel])
	}
	p.SecondCopy = cmp.Or(p.SecondCopy, "containerd had the image before this node fetched it")
	if n := len(ch.done); n > maxMountable {
		p.SecondCopy += fmt.Sprintf(". It has %d layers, and containerd may fail to mount more than %d", n, maxMountable)
	}
	p.Folders = folders
	if !slices.ContainsFunc(folders, isFolder) {
		p.Folders, p.SecondCopy = nil, p.SecondCopy+". The peer cannot keep that copy in memory"
	}
	return p, nil
}
