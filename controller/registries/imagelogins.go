package registries

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/shoal-project/shoal/api/v1alpha1"
)

// ImageLogins are the logins for preloadConfig.images. They travel in the docker configuration of a
// cluster's pull Secret, beside "auths".
type ImageLogins struct {
	ByReference map[string]ImageLogin `json:"imageLogins,omitempty"`
	// Problem is what the user has to correct in the Secret. It must not hold up the model.
	Problem string `json:"imageProblem,omitempty"`
}

// ImageLogin is the login for one image.
type ImageLogin struct {
	Username string `json:"username"`
	Password string `json:"password"`
}

// ImageLogins reads the entries for p.Images from p.ImagePullSecret. The error is the API server's.
// A doubted Secret is cached only briefly.
func (c *Client) ImageLogins(
	ctx context.Context, namespace string, p *v1alpha1.PreloadConfig, doubted bool,
) (ImageLogins, error) {
	read := c.cachedSecretData
	if s, _ := c.cached(namespace, string(p.ImagePullSecret)); doubted && time.Since(s.at) > secretRefreshTime {
		read = c.freshSecretData
	}
	data, err := read(ctx, namespace, string(p.ImagePullSecret))
	if wrong, ok := errors.AsType[*SecretError](err); ok {
		return ImageLogins{Problem: wrong.Error()}, nil
	}
	if err != nil {
		return ImageLogins{}, err
	}
	logins := ImageLogins{ByReference: map[string]ImageLogin{}}
	for _, image := range p.Images {
		name, err := ParseContainerImage(string(image))
		if err != nil {
			continue // the member reports it
		}
		found, err := LoginFromSecret(ctx, data, name.Host, name.Repository)
		if err != nil {
			logins.Problem = fmt.Sprintf("the Secret %s/%s %v", namespace, p.ImagePullSecret, err)
			continue
		}
		logins.ByReference[name.Reference] = ImageLogin{found.Username, found.Password}
	}
	if len(logins.ByReference) > 0 {
		logins.Problem = "" // the other images may be public
	}
	return logins, nil
}
