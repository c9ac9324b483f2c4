package csi

import (
	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// RegistryFolder is the only writable volume of the driver: the storage of the built-in registry in a cluster without a
// StorageClass. With it, the registry's Pod needs neither root nor a hostPath.
type RegistryFolder struct {
	// Dir is created when it is first mounted, and stays when it is unmounted.
	Dir string
	// Pod is the only Pod that gets it, as NAMESPACE/NAME. "" means none.
	Pod string
}

// publishRegistry mounts the registry's folder.
func (d *Driver) publishRegistry(v Volume) (*csi.NodePublishVolumeResponse, error) {
	folder := d.cfg.Registry
	if folder == nil || v.Pod != folder.Pod {
		return nil, status.Error(codes.PermissionDenied, "this volume is only for the Pod of Shoal's built-in registry")
	}
	if err := mountWritable(folder.Dir, v.Target); err != nil {
		return nil, status.Errorf(codes.Unavailable, "the folder of the built-in registry cannot be mounted: %v", err)
	}
	d.log.Info("the folder of the built-in registry is mounted", "pod", v.Pod, "path", v.Target)
	return &csi.NodePublishVolumeResponse{}, nil
}
