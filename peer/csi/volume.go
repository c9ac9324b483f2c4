package csi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	orasregistry "oras.land/oras-go/v2/registry"

	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/selection"
	"github.com/shoal-project/shoal/internal/source/modelhub/clientcache"
)

// Volume is a model that a Pod mounts. There are two kinds: a claim names a model of the cluster, and an inline volume
// names an image or a selector.
type Volume struct {
	// Target is the folder where the kubelet wants the volume.
	Target string
	// Model is the name of the cluster's ModelReplica. It is "" for an inline volume.
	Model string
	// Image is an image reference, host/repository:tag or @digest. For a claim, it is the one in the PersistentVolume.
	Image string
	// Username and Password are the Pod's login for the image of an inline volume. They are never stored or logged.
	Username, Password string
	// Pod is the Pod's namespace/name.
	Pod string
	// HuggingFaceName, such as Qwen/Qwen3-8B, asks for the layout of Hugging Face's cache.
	// ModelScopeName asks for that of ModelScope. Without both, the volume has plain files.
	HuggingFaceName, ModelScopeName string
	// Commit and Revision are the commit, and the branch or tag, under which a cache shows the files of Image.
	Commit, Revision string
	// Selection is set instead of Image if an inline volume shows models by their labels.
	Selection selection.Spec

	isRegistry bool // it is no model, but the storage of the built-in registry
	isProgram  bool // it is no model, but a Program
}

// Inline reports whether the Pod itself names the image.
func (v Volume) Inline() bool { return v.Model == "" }

func (v Volume) isCache() bool { return v.HuggingFaceName != "" || v.ModelScopeName != "" }

// ofAnnotation matches the name of a ModelReplica for the annotation shoal.dev/use. See modeluse.IsClaimName.
var ofAnnotation = regexp.MustCompile(`^[^.]+\.use-[a-z0-9-]+-[0-9a-f]{16}$`)

func (v Volume) cache() clientcache.Cache {
	return clientcache.Cache{
		HuggingFaceName: v.HuggingFaceName, ModelScopeName: v.ModelScopeName, Commit: v.Commit, Revision: v.Revision,
		// Only the claims that users write have had a snapshot named after the image instead of its commit.
		OneSnapshot: v.Inline() || ofAnnotation.MatchString(v.Model),
	}
}

// displayName returns the name by which users know the volume's content.
func (v Volume) displayName() string {
	if v.Inline() {
		return v.Image
	}
	return v.Model
}

// Attributes of volumes. The kubelet sets those that begin with csi.storage.k8s.io, whatever a user writes there.
const (
	attributeModel     = "model"
	attributeReplica   = "replica" // the model, in the volumes of release 0.0.1
	attributeImage     = "image"
	attributeProgram   = "program"
	attributeEphemeral = "csi.storage.k8s.io/ephemeral"
	attributePod       = "csi.storage.k8s.io/pod.name"
	attributeNamespace = "csi.storage.k8s.io/pod.namespace"
	// secretKey is the key in a Secret of the type kubernetes.io/dockerconfigjson.
	secretKey = ".dockerconfigjson"
)

// parseVolume reads a request. The error tells the user what to write instead.
func (d *Driver) parseVolume(ctx context.Context, req *csi.NodePublishVolumeRequest) (Volume, error) {
	attributes := req.GetVolumeContext()
	v := Volume{Image: attributes[attributeImage], Pod: attributes[attributeNamespace] + "/" + attributes[attributePod]}
	switch {
	case req.GetVolumeId() == "":
		return v, errors.New("the volume has no ID")
	case req.GetVolumeCapability() == nil:
		return v, errors.New("the volume has no capability")
	case req.GetVolumeCapability().GetBlock() != nil:
		return v, errors.New("a model is a folder and no device: use volumeMode Filesystem")
	}
	var err error
	if v.Target, err = d.resolveTarget(req.GetTargetPath()); err != nil {
		return v, err
	}
	if err := v.parseCache(attributes); err != nil {
		return v, err
	}
	if attributes[attributeEphemeral] == "true" {
		return v, v.parseInline(ctx, attributes, req.GetSecrets())
	}
	if v.isRegistry = req.GetVolumeId() == builtin.Name && attributes[attributeModel] == ""; v.isRegistry {
		return v, nil
	}
	v.Model = cmp.Or(attributes[attributeModel], attributes[attributeReplica])
	if v.Model == "" {
		return v, errors.New("the PersistentVolume has no volumeAttributes.model: use the PersistentVolumeClaim that Shoal made for the model")
	}
	return v, nil
}

// parseCache reads the names under which the volume is a cache of a model hub.
func (v *Volume) parseCache(attributes map[string]string) error {
	v.HuggingFaceName, v.ModelScopeName = attributes["huggingFaceName"], attributes["modelScopeName"]
	if v.isCache() {
		v.Commit, v.Revision = attributes["commit"], attributes["revision"]
	}
	if err := v.cache().Validate(); err != nil {
		return fmt.Errorf("volumeAttributes.%w", err)
	}
	return nil
}

// parseInline checks the image of an inline volume, and reads the Pod's login for it.
func (v *Volume) parseInline(ctx context.Context, attributes, secrets map[string]string) error {
	if v.isProgram = attributes[attributeProgram] == "true"; v.isProgram {
		return nil
	}
	if _, selects := attributes[selection.AttributeSelector]; selects {
		return v.parseSelection(attributes, secrets)
	}
	if attributes[attributeModel] != "" {
		return errors.New("an inline volume names an image (volumeAttributes.image); for a model of the cluster, use its PersistentVolumeClaim")
	}
	if v.Image == "" {
		return errors.New("the volume has no volumeAttributes.image, such as registry.example.com/models/qwen3:8b, " +
			"and no volumeAttributes.selector, such as adapter-for=qwen3-8b: add one, or correct its spelling")
	}
	ref, err := orasregistry.ParseReference(v.Image)
	if err != nil {
		return fmt.Errorf("volumeAttributes.image %q is no image: use HOST/REPOSITORY:TAG or HOST/REPOSITORY@DIGEST", v.Image)
	}
	if len(secrets) == 0 {
		return nil
	}
	raw, ok := secrets[secretKey]
	if !ok {
		return errors.New("the Secret of nodePublishSecretRef is not of the type kubernetes.io/dockerconfigjson: make one with kubectl create secret docker-registry")
	}
	find, err := registry.Secret([]byte(raw))
	if err != nil {
		return fmt.Errorf("the Secret of nodePublishSecretRef %w", err)
	}
	login, err := find(ctx, ref.Registry, ref.Repository)
	if err != nil {
		return fmt.Errorf("the Secret of nodePublishSecretRef %w", err)
	}
	if login.Username == "" || login.Password == "" {
		return fmt.Errorf("the Secret of nodePublishSecretRef has no user and password for %s: add them, or use another Secret", ref.Registry)
	}
	v.Username, v.Password = login.Username, login.Password
	return nil
}

func (v *Volume) parseSelection(attributes, secrets map[string]string) (err error) {
	switch {
	case attributes[attributeNamespace] == "":
		return errors.New("the kubelet does not name the Pod's namespace: set podInfoOnMount in the CSIDriver " + Name)
	case len(secrets) > 0:
		return errors.New("a volume with a selector uses the logins of its ModelDistributions: remove nodePublishSecretRef")
	}
	v.Selection, err = selection.Parse(attributes)
	return err
}

// resolveTarget returns a target path without symbolic links, as the kernel lists it. It refuses a path outside the
// kubelet's folder.
func (d *Driver) resolveTarget(path string) (string, error) {
	if path == "" {
		return "", errors.New("the volume has no target path")
	}
	parent, err := filepath.EvalSymlinks(filepath.Dir(path))
	if errors.Is(err, fs.ErrNotExist) { // nothing is mounted there
		parent, err = filepath.Clean(filepath.Dir(path)), nil
		if rest, ok := strings.CutPrefix(parent+"/", filepath.Clean(d.cfg.KubeletDir)+"/"); ok {
			parent = filepath.Join(d.root, rest)
		}
	}
	if err != nil {
		return "", err
	}
	if !strings.HasPrefix(parent+"/", d.root+"/") || !filepath.IsAbs(path) || strings.Contains(filepath.Base(path), "..") {
		return "", fmt.Errorf("the target path %s is not below %s, the kubelet's folder", path, d.cfg.KubeletDir)
	}
	return filepath.Join(parent, filepath.Base(path)), nil
}
