package main

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// deleteModel deletes a model of the release as the manual says. Another one has the same blobs,
// and stays complete.
func (r *region) deleteModel(ctx context.Context, b *builtIn) error {
	certs, err := r.Certs(ctx, "registry")
	if err != nil {
		return err
	}
	run := func(args ...string) (string, error) {
		args = append(args, "--registry", "https://"+b.Addr(), "--certs", certs)
		return output(ctx, ".", append([]string{r.Shoal, "registry"}, args...)...)
	}
	err = b.inRepository("team/tagged", func(repo *registry.Repository) error {
		index, err := repo.Resolve(ctx, "v1")
		if err := errors.Join(err, repo.Untag(ctx, "v1"), repo.Untag(ctx, "v1-modelpack")); err != nil {
			return err
		}
		report, err := run("check")
		if _, code, isKept := strings.Cut(report, "shoal registry free "); isKept {
			_, err = run("free", strings.TrimSpace(code))
		}
		if err != nil {
			return err
		}
		return wait.Poll(ctx, func(ctx context.Context) error {
			exists, err := repo.Exists(ctx, index)
			if exists {
				return errors.New("the deleted image is still there")
			}
			return wait.Final(err)
		})
	})
	if err != nil {
		return fmt.Errorf("delete a model: %w", err)
	}
	report, err := run("check") // it fails for a damaged image
	if err != nil {
		return err
	}
	if !strings.Contains(report, "other/tagged:v1 ") || strings.Contains(report, "KEPT") {
		return fmt.Errorf("after a deletion, the check says:\n%s", report)
	}
	return nil
}
