package distribution

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/opencontainers/go-digest"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/retry"
)

// UploadFunc writes a model to the built-in registry. After an error, it may be called again to continue.
type UploadFunc func(ctx context.Context, task UploadTask) error

// UploadTask says where an UploadFunc writes, and what the image has to be.
type UploadTask struct {
	// Open opens the repository. The caller closes it.
	Open func(registry.Config) (*registry.Repository, error)
	// Tag, Rules, Expect and KeepTag are those of publish.PackConfig.
	Tag     string
	Rules   model.Rules
	Expect  digest.Digest
	KeepTag bool
}

// uploadAttempts is how often an upload continues after the registry was away. Each attempt also repeats its requests.
var uploadAttempts = retry.Policy{Tries: 10, Base: time.Second, Max: 15 * time.Second}

// upload sends the files, and then lets the hub continue. It returns the key of the upload.
func (r *distribution) upload(ctx context.Context) (key string, err error) {
	key = builtin.KeyOf(r.password)
	var d *v1alpha1.ModelDistribution
	for attempt := range uploadAttempts.Attempts(ctx) {
		if d, err = r.awaitRegistry(ctx, key); err != nil {
			break
		}
		if err = r.sendWithRoom(ctx, d); !registry.Unavailable(err) || attempt.Last() || ctx.Err() != nil {
			break
		}
		fmt.Fprintf(r.Progress, "the upload continues soon: %v\n", err)
	}
	switch {
	case ctx.Err() != nil:
		return key, ctx.Err()
	case err == nil:
		if err = r.endUpload(ctx, key); err != nil {
			err = fmt.Errorf("the files are uploaded, but the hub cannot be told: run the command again: %w", readable(err))
		}
		return key, err
	case d != nil && d.Status.Digest != "":
		_ = r.endUpload(ctx, key) // err says more, and the password is lost with this process
	case r.created != "" && isRefusal(err):
		options := metav1.DeleteOptions{Preconditions: metav1.NewUIDPreconditions(string(r.created))}
		if r.distributions.Namespace(r.is.namespace).Delete(ctx, r.is.name, options) == nil {
			fmt.Fprintf(r.Progress, "modeldistribution %s/%s deleted\n", r.is.namespace, r.is.name)
		}
	}
	return key, adviseOnContent(d, err)
}

// uploadRefusal is an error after which nothing of the upload is worth keeping.
type uploadRefusal struct{ why string }

// Error implements error.
func (e uploadRefusal) Error() string { return "the files cannot be uploaded: " + e.why }

func isRefusal(err error) bool {
	_, isRefused := errors.AsType[uploadRefusal](err)
	return publish.IsRefusal(err) || lacksRoom(err) || publish.HasOtherContent(err) || isRefused
}

// adviseOnContent says what to do if the version has other files.
func adviseOnContent(d *v1alpha1.ModelDistribution, err error) error {
	switch {
	case !publish.HasOtherContent(err):
		return err
	case d.Status.Digest != "":
		return fmt.Errorf("version %s has other files, and a version never changes: give another --version (%w)", d.Spec.ModelVersion, err)
	}
	return fmt.Errorf("%w: give another --version. If a deleted ModelDistribution has left that image, --replace overwrites it", err)
}

// awaitRegistry returns the object as soon as the hub says where the files go.
func (r *distribution) awaitRegistry(ctx context.Context, key string) (d *v1alpha1.ModelDistribution, err error) {
	waiting := &reminder{say: func(text string) { fmt.Fprintln(r.Progress, "waiting:", text) }}
	defer waiting.set("")
	err = r.follow(ctx, r.is, func(all []*v1alpha1.ModelDistribution) (bool, error) {
		if len(all) == 0 || all[0].DeletionTimestamp != nil {
			return false, errors.New("it was deleted")
		}
		d = all[0]
		waitsFor := "the hub has not answered yet: if this does not change, check that Shoal's controller runs"
		switch upload := d.Status.Upload; {
		case d.Annotations[builtin.UploadAnnotation] != key:
			return false, errors.New("another upload or shoal sign has replaced this login, or the annotation " +
				builtin.UploadAnnotation + " was removed")
		case upload == nil || upload.Key != key:
		case upload.Refused:
			return false, uploadRefusal{upload.Message}
		case upload.Namespace != "":
			return true, nil
		default:
			waitsFor = upload.Message
		}
		waiting.set(waitsFor)
		return false, nil
	})
	return d, err
}

// sendFiles is one attempt of the upload.
func (r *distribution) sendFiles(ctx context.Context, d *v1alpha1.ModelDistribution) error {
	client, err := r.connect(ctx, d.Status.Upload)
	if err != nil {
		return err
	}
	at := registries.BuiltInLocation(d)
	task := UploadTask{
		Open: func(cfg registry.Config) (*registry.Repository, error) { return client.Open(at.Repository, cfg) },
		Tag:  at.Tag, Rules: model.Rules(d.Status.PackingRules), Expect: digest.Digest(d.Status.Digest), KeepTag: true,
	}
	if d.Spec.ReplaceTag && d.Status.Digest == "" {
		if err := r.checkUnused(ctx, at); err != nil {
			return err
		}
		task.KeepTag = false
	}
	if err = r.Upload(ctx, task); publish.HasOtherContent(err) { // what was sent must not wait for another attempt
		if repo, openErr := task.Open(registry.Config{}); openErr == nil {
			_ = repo.EndReservation(ctx, at.Tag) // otherwise it expires
			repo.Close()
		}
	}
	return err
}

// InNamespace returns the ModelDistributions of the client's namespace.
func (c *Client) InNamespace(ctx context.Context) ([]*v1alpha1.ModelDistribution, error) {
	all, _, err := c.list(ctx, selection{namespace: c.namespace})
	return all, err
}

// checkUnused returns an error if another ModelDistribution has its image at a location.
func (r *distribution) checkUnused(ctx context.Context, at registries.Location) error {
	all, _, err := r.list(ctx, selection{namespace: r.is.namespace})
	for _, other := range all {
		if other.Name != r.is.name && other.Status.Digest != "" && other.Status.BuiltInImage == at.Reference() {
			return uploadRefusal{fmt.Sprintf("the ModelDistribution %s uses %s: give another --version",
				other.Name, at.Reference())}
		}
	}
	return err
}
