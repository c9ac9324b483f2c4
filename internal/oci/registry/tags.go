package registry

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"

	"oras.land/oras-go/v2/registry/remote/auth"
	"oras.land/oras-go/v2/registry/remote/errcode"
)

// maxTags is the maximum number of tags that ListTags returns.
const maxTags = 10_000

// ListTags returns the first 10,000 tags of the repository. A repository that does not exist has none.
func (r *Repository) ListTags(ctx context.Context) ([]string, error) {
	errEnough := errors.New("enough")
	var all []string
	err := r.Tags(ctx, "", func(page []string) error {
		if all = append(all, page...); len(all) >= maxTags {
			return errEnough
		}
		return nil
	})
	refused, ok := errors.AsType[*errcode.ErrorResponse](err)
	if errors.Is(err, errEnough) || ok && refused.StatusCode == http.StatusNotFound {
		err = nil
	}
	return all[:min(len(all), maxTags)], r.Explain("list tags", err)
}

// hidesMissingTag reports whether a status for a manifest only means that there is no such tag.
// Artifactory is reported to answer 403. The list of tags tells that from a missing right.
func (r *Repository) hidesMissingTag(ctx context.Context, reference string, status int) bool {
	isOdd := status == http.StatusForbidden || status == http.StatusBadRequest
	if !isOdd || strings.Contains(reference, ":") || r.IsMirror() {
		return false
	}
	return r.ListLacksTag(ctx, reference)
}

// ListLacksTag reports whether the list of tags can be read to its end, and lacks a tag. This is the
// only evidence that a registry gives if it refuses to read missing tags. It is wrong if a registry
// refuses to read a tag that exists, and also omits it from the list. So never delete because of it.
func (r *Repository) ListLacksTag(ctx context.Context, tag string) bool {
	count := 0
	err := r.Tags(ctx, "", func(page []string) error {
		count += max(len(page), 1)
		if count >= maxTags || slices.Contains(page, tag) {
			return errors.New("it may exist")
		}
		return nil
	})
	return err == nil || hasCode(err, errcode.ErrorCodeNameUnknown)
}

// Untag deletes a tag, but not its manifest (distribution-spec, "Deleting tags"). The error wraps errdef.ErrNotFound
// if there is no such tag.
func (r *Repository) Untag(ctx context.Context, tag string) error {
	ctx = auth.AppendRepositoryScope(ctx, r.Reference, auth.ActionDelete)
	req, err := http.NewRequestWithContext(ctx, http.MethodDelete, r.URL("manifests/"+tag), http.NoBody)
	if err != nil {
		return err
	}
	resp, err := r.do(req)
	if err != nil {
		return r.Explain("delete the tag "+tag, err)
	}
	return resp.Body.Close()
}
