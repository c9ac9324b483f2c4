//go:build linux

package components

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/pflag"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/shoal-project/shoal/cmd/shoal/internal/daemon"
	"github.com/shoal-project/shoal/controller"
	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/source/bucket"
)

// builtInFlags tell the controller about the built-in registry.
type builtInFlags struct {
	address     string
	bucket      string
	size, class string
	initialSize string
	nodeDisk    bool
	patience    time.Duration
}

func (f *builtInFlags) register(fl *pflag.FlagSet) {
	fl.StringVar(&f.address, "built-in-registry", "", "with --listen: address of shoal registry, https://HOST:PORT, for ModelDistributions that name no registry (default: there is none)")
	fl.StringVar(&f.bucket, "built-in-registry-bucket", "", "with --built-in-registry: its --bucket, s3://BUCKET/FOLDER or oss://BUCKET/FOLDER. Sources that overlap this folder are refused")
	fl.StringVar(&f.size, "built-in-registry-size", "", "with --built-in-registry: manage the Pod and the volume of the StatefulSet "+builtin.Name+". Give a size such as 100Gi, or auto. With auto, a new volume has --built-in-registry-initial, or room for twice --by-name-max-size")
	fl.StringVar(&f.initialSize, "built-in-registry-initial", "100Gi", "with --built-in-registry-size=auto: least size of a new volume. An existing one keeps its size")
	fl.StringVar(&f.class, "built-in-registry-class", "", "StorageClass of that volume (default: that of the cluster, else the disk of a node)")
	fl.BoolVar(&f.nodeDisk, "built-in-registry-node-disk", false, "give a new volume of that registry the disk of a node, even if the cluster has a default StorageClass")
	fl.DurationVar(&f.patience, "built-in-registry-patience", builtin.DefaultPatience, "how long the registry waits for the node with its disk, if that is down or cordoned and all its models can be packed again")
}

// config returns nil if there is no built-in registry.
func (f *builtInFlags) config(d *daemon.Daemon) (*controller.BuiltInConfig, error) {
	if f.address == "" {
		return nil, nil //nolint:nilnil // in controller.HubConfig, nil means none
	}
	address, err := builtin.ParseAddress(f.address)
	if err != nil {
		return nil, fmt.Errorf("--built-in-registry: %w", err)
	}
	if d.Listen == "" {
		return nil, errors.New("--built-in-registry needs --listen, because the registry checks logins there")
	}
	scheme := "s3"
	if strings.HasPrefix(f.bucket, "oss://") {
		scheme = "oss"
	}
	if _, _, err := bucket.ParseURL(scheme, f.bucket); f.bucket != "" && err != nil {
		return nil, fmt.Errorf("--built-in-registry-bucket: %w", err)
	}
	if f.nodeDisk && f.class != "" {
		return nil, errors.New("give either --built-in-registry-node-disk or --built-in-registry-class")
	}
	cfg := &controller.BuiltInConfig{
		Address: address, TLS: d.ClientTLS(certs.Registry), Class: f.class, NodeDisk: f.nodeDisk,
		Patience: f.patience, Bucket: f.bucket,
	}
	if f.size == "" {
		return cfg, nil
	}
	flag, size := "--built-in-registry-size", f.size
	if cfg.AutoSize = size == "auto"; cfg.AutoSize {
		flag, size = "--built-in-registry-initial", f.initialSize
	}
	if cfg.Size, err = resource.ParseQuantity(size); err != nil || cfg.Size.Sign() <= 0 {
		return nil, fmt.Errorf("%s %s: want a size, such as 100Gi", flag, size)
	}
	if f.patience <= 0 {
		return nil, fmt.Errorf("--built-in-registry-patience %s: want a time above zero, such as 10m", f.patience)
	}
	return cfg, nil
}
