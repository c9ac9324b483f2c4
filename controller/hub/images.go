package hub

import (
	"context"
	"encoding/json"

	apimeta "k8s.io/apimachinery/pkg/api/meta"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/controller/registries"
)

// hasImageSecret reports whether clusters need logins for preloadConfig.images.
func hasImageSecret(spec *v1alpha1.ModelDistributionSpec) bool {
	c := spec.Targets.Clusters
	return c != nil && c.PreloadConfig != nil && c.PreloadConfig.ImagePullSecret != ""
}

// doubtsImageSecret reports whether the user may be about to correct that Secret.
func doubtsImageSecret(md *v1alpha1.ModelDistribution) bool {
	c := apimeta.FindStatusCondition(md.Status.Conditions, v1alpha1.ConditionPreloaded)
	return hasImageSecret(&md.Spec) && c != nil && c.Reason == conditions.ReasonImagesFailed
}

// addImageLogins adds the logins for preloadConfig.images to the pull login of each registry.
func (h *reconciler) addImageLogins(ctx context.Context, md *v1alpha1.ModelDistribution, o *observed) error {
	p := md.Spec.Targets.Clusters.PreloadConfig
	images, err := h.packer.Registries.ImageLogins(ctx, md.Namespace, p, doubtsImageSecret(md))
	if err != nil {
		return err
	}
	// The version must not depend on the model's password: a missing Secret gives it no secret key.
	own, err := json.Marshal(images)
	if err != nil {
		return err
	}
	for i := range o.locations {
		login := o.pullLogins[i]
		config := struct {
			Auths json.RawMessage `json:"auths"`
			registries.ImageLogins
		}{json.RawMessage("{}"), images}
		if login.Config != nil {
			if err := json.Unmarshal(login.Config, &config); err != nil {
				return err
			}
		}
		if login.Config, err = json.Marshal(config); err != nil {
			return err
		}
		login.Version += h.secrets.version(md.Namespace, string(p.ImagePullSecret), own)
		o.pullLogins[i] = login
	}
	return nil
}
