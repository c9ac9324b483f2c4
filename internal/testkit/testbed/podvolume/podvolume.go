// Package podvolume asks a peer for the volume of a Pod, as the kubelet does. Tests and
// benchmarks without a cluster use it.
package podvolume

import (
	"context"
	"path/filepath"
	"strconv"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer/csi"
)

// Volume is a volume of a Pod.
type Volume struct {
	Kubelet   string // the peer's --kubelet-dir, which has a folder "pods"
	Name      string
	Image     string // reference, for an inline volume
	Model     string // name of a ModelReplica, for a claim
	Namespace string // of the Pod; may be ""
}

// Dir returns where the volume is mounted.
func (v Volume) Dir() string { return filepath.Join(v.Kubelet, "pods", v.Name) }

// Mount returns when the volume is mounted.
func (v Volume) Mount(ctx context.Context) error {
	request := &spec.NodePublishVolumeRequest{
		VolumeId: v.Name, TargetPath: v.Dir(), Readonly: true,
		VolumeCapability: &spec.VolumeCapability{
			AccessType: &spec.VolumeCapability_Mount{Mount: &spec.VolumeCapability_MountVolume{}},
		},
		VolumeContext: map[string]string{
			"csi.storage.k8s.io/ephemeral": strconv.FormatBool(v.Model == ""), "image": v.Image, "model": v.Model,
			"csi.storage.k8s.io/pod.namespace": v.Namespace, "csi.storage.k8s.io/pod.name": v.Name,
		},
	}
	return v.call(ctx, func(ctx context.Context, driver spec.NodeClient) error {
		_, err := driver.NodePublishVolume(ctx, request)
		return err
	})
}

// Unmount removes the volume.
func (v Volume) Unmount(ctx context.Context) error {
	return v.call(ctx, func(ctx context.Context, driver spec.NodeClient) error {
		_, err := driver.NodeUnpublishVolume(ctx, &spec.NodeUnpublishVolumeRequest{VolumeId: v.Name, TargetPath: v.Dir()})
		return err
	})
}

// call repeats a request while the driver is not there yet, or reports progress.
func (v Volume) call(ctx context.Context, request func(context.Context, spec.NodeClient) error) error {
	conn, err := grpc.NewClient("unix://"+csi.Socket(v.Kubelet), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	return wait.PollEvery(ctx, 2*time.Millisecond, func(ctx context.Context) error {
		err := request(ctx, spec.NewNodeClient(conn))
		if status.Code(err) == codes.Unavailable {
			return err
		}
		return wait.Final(err)
	})
}
