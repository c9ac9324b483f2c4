package member

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/tracker/wire"
)

// maxImageHosts is how many registries the images of a cluster add to the mirrors. These serve 100,
// and models need the rest.
const maxImageHosts = 32

// preloadImages are the container images that a ModelReplica names.
type preloadImages struct {
	references, hosts []string
	logins            map[string]wire.Login
	problem           string // of a name or of the Secret
}

// readImages sets s.images. The error means that the cache cannot be read.
func (s *replicaState) readImages(ctx context.Context, cache client.Reader, namespace string) error {
	spec := &s.replica.Spec
	if !s.wantsImages() || !s.replica.DeletionTimestamp.IsZero() {
		return nil
	}
	var given registries.ImageLogins
	if spec.PreloadConfig.ImagePullSecret != "" {
		var secret corev1.Secret
		key := client.ObjectKey{Namespace: namespace, Name: spec.PullSecret}
		if err := cache.Get(ctx, key, &secret); client.IgnoreNotFound(err) != nil {
			return err
		}
		_ = json.Unmarshal(secret.Data[corev1.DockerConfigJsonKey], &given) // empty until it is written
		if given.Problem == "" && len(given.ByReference) == 0 {
			return nil // nodes would fail, and ask for the Secret that the user has given
		}
	}
	s.images = preloadImages{logins: map[string]wire.Login{}, problem: given.Problem}
	for _, image := range spec.PreloadConfig.Images {
		name, err := registries.ParseContainerImage(string(image))
		if err != nil {
			s.images.problem = err.Error()
			continue
		}
		s.images.references = append(s.images.references, name.Reference)
		s.images.hosts = append(s.images.hosts, name.Host)
		if l, ok := given.ByReference[name.Reference]; ok {
			s.images.logins[name.Reference] = wire.Login{Username: l.Username, Password: l.Password}
		} else if s.login != nil && strings.HasPrefix(spec.Reference, name.Host+"/") {
			s.images.logins[name.Reference] = *s.login
		}
	}
	return nil
}

func (s *replicaState) wantsImages() bool {
	p := s.replica.Spec.PreloadConfig
	return p != nil && len(p.Images) > 0
}

// countImages returns how many wanted nodes have all images, and why not all of them do.
func (s *replicaState) countImages(m *wire.ModelStatus) (complete int32, p fault) {
	n, failed := m.Images.Complete, m.Images.Failed
	switch {
	case !s.wantsImages():
		return 0, fault{}
	case s.images.problem != "":
		return 0, fault{conditions.ReasonImagesFailed, "preloadConfig.images: " + s.images.problem}
	case len(s.images.references) == 0:
		return 0, fault{conditions.ReasonWaiting, errSecretNotWritten.Error()}
	case !slices.Equal(m.Images.References, s.images.references):
		return 0, fault{conditions.ReasonWaiting, "the region's tracker has not counted " +
			"preloadConfig.images yet: if this does not change, upgrade Shoal where the tracker runs"}
	case failed.Count > 0:
		return n, fault{conditions.ReasonImagesFailed, fmt.Sprintf("%d of %d nodes lack an image: %s: %s",
			failed.Count, m.Wanted, failed.First.Node, failed.First.Message)}
	case n < m.Wanted:
		return n, fault{conditions.ReasonInProgress,
			fmt.Sprintf("%d of %d nodes have preloadConfig.images", n, m.Wanted)}
	}
	return n, fault{}
}
