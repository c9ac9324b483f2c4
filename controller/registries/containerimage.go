package registries

import (
	_ "crypto/sha256" // digests are valid only if their hash is linked
	"fmt"

	"github.com/distribution/reference"

	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/fleetregistry"
	"github.com/shoal-project/shoal/internal/model/draft"
)

// This file completes the names of container images as containerd does. The hub and the members
// call it, so that all components know an image under one name.

// maxLength is more than a name of 255 characters needs with its digest.
// A longer host than maxHost would make the tracker refuse the whole desired set.
const maxLength, maxHost = 512, 253

// ContainerImage is the complete name of an image.
type ContainerImage struct {
	// Reference is HOST/REPOSITORY:TAG or HOST/REPOSITORY@DIGEST.
	Reference        string
	Host, Repository string
}

// ParseContainerImage completes a name: vllm/vllm-openai becomes docker.io/vllm/vllm-openai:latest.
func ParseContainerImage(text string) (ContainerImage, error) {
	ref, err := reference.ParseDockerRef(text)
	if err != nil {
		return ContainerImage{}, fmt.Errorf("image %.200q: %w: want [HOST/]REPOSITORY[:TAG]", text, err)
	}
	name := ContainerImage{ref.String(), reference.Domain(ref), reference.Path(ref)}
	if name.Host == "" || len(name.Host) > maxHost || len(name.Reference) > maxLength {
		return ContainerImage{}, fmt.Errorf("image %.200q has an invalid host, or is too long: correct it", text)
	}
	if name.Host == builtin.Host || draft.Is(name.Host) { // mirrors can read the models of all namespaces there
		return ContainerImage{}, fmt.Errorf("image %q: the built-in registry has only models: name another", text)
	}
	if fleetregistry.IsReserved(name.Repository) { // the same, if they have a login for its host
		return ContainerImage{}, fmt.Errorf("image %q: %w", text, fleetregistry.ErrReserved)
	}
	return name, nil
}
