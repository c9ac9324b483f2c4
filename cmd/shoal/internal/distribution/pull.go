package distribution

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"
	orasregistry "oras.land/oras-go/v2/registry"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/builtin"
)

// ReadBuiltIn returns a way to the built-in registry, with a login that reads one image. The image's name
// begins with its namespace. Unless there is an error, the caller calls logOut.
func (c *Client) ReadBuiltIn(
	ctx context.Context, image orasregistry.Reference, progress io.Writer,
) (client *builtin.Client, logOut func(), err error) {
	namespace, _, hasModel := strings.Cut(image.Repository, "/")
	if !hasModel || image.Reference == "" {
		return nil, nil, fmt.Errorf("%s names no image: write %s/NAMESPACE/MODEL:VERSION", image, builtin.Host)
	}
	all, _, err := c.list(ctx, selection{namespace: namespace})
	if err != nil {
		return nil, nil, err
	}
	owner := slices.IndexFunc(all, func(d *v1alpha1.ModelDistribution) bool {
		return names(image, d) && d.Status.Digest != "" && d.Status.BuiltInImage != "" && d.DeletionTimestamp == nil
	})
	if owner < 0 {
		return nil, nil, c.explainNoOwner(ctx, image, all)
	}
	login := c.newLogin(selection{namespace, all[owner].Name}, progress)
	if client, logOut, err = login.logIn(ctx, all[owner], builtin.ReadingKeyOf(login.password)); err != nil {
		err = fmt.Errorf("modeldistribution %s/%s: %w", namespace, login.is.name, err)
	}
	return client, logOut, err
}

// names reports whether image is the tag or the digest that d has in the built-in registry, or would have there.
func names(image orasregistry.Reference, d *v1alpha1.ModelDistribution) bool {
	at := registries.BuiltInLocation(d)
	return image.Repository == at.Repository && (image.Reference == at.Tag || image.Reference == d.Status.Digest)
}

// explainNoOwner says what to do about an image that none of its namespace's ModelDistributions has.
func (c *Client) explainNoOwner(ctx context.Context, image orasregistry.Reference, all []*v1alpha1.ModelDistribution) error {
	namespace := registries.RetainedNamespace(image.Repository)
	kept, err := c.retainedIn(ctx, namespace)
	if err != nil {
		return err
	}
	for i := range kept {
		if deleted, _ := registries.RetainedDistribution(&kept[i]); names(image, deleted) {
			return adviseOnRetained(deleted)
		}
	}
	i := slices.IndexFunc(all, func(d *v1alpha1.ModelDistribution) bool { return names(image, d) })
	switch {
	case i < 0:
		return fmt.Errorf("there is no image %s: see the models with shoal status -n %s", image, namespace)
	case all[i].Status.FirstImage != "" && all[i].Status.BuiltInImage == "":
		return fmt.Errorf("%s is in another registry: use %q", all[i].Name, all[i].Status.FirstImage)
	}
	return fmt.Errorf("the built-in registry does not have %s now: see shoal explain %s -n %s", image, all[i].Name, namespace)
}

// adviseOnRetained returns the commands that read the image of a deleted object. A login needs an object, so they
// give the image a second version for a while. That shares its layers, and leaves the retained image as it is.
func adviseOnRetained(deleted *v1alpha1.ModelDistribution) error {
	at := registries.BuiltInLocation(deleted)
	second := "copy-" + digest.FromString(at.Reference()).Encoded()[:8]
	return fmt.Errorf(`%[1]s is a retained image, and only one with a ModelDistribution can be read. To get its files, run:
  shoal distribute oci://%[1]s --in-cluster -n %[2]s --name %[4]s --model-name %[3]s --version %[4]s --deletion-policy Delete
  shoal pull %[5]s/%[6]s:%[4]s FOLDER
  kubectl delete mdist %[4]s -n %[2]s`, at.Reference(), deleted.Namespace, deleted.Spec.ModelName, second, at.Host, at.Repository)
}
