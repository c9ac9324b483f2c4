package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	apimeta "k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

func modelName(i int) string { return fmt.Sprintf("model-%03d", i) }

func measure(ctx context.Context, cfg config) (r result, err error) {
	ctx, cancel := context.WithTimeout(ctx, 15*time.Minute)
	defer cancel()
	ctx, fail := context.WithCancelCause(ctx)
	f := &fleet{config: cfg, fail: fail}
	defer f.close()
	if err = f.start(ctx); err == nil {
		r, err = f.measure(ctx)
	}
	return r, cmp.Or(context.Cause(ctx), err)
}

func (f *fleet) measure(ctx context.Context) (r result, err error) {
	r.config = f.config
	models, err := f.watchModels(ctx)
	if err != nil {
		return r, err
	}
	hub, err := f.startHub(ctx)
	if err != nil {
		return r, err
	}
	if r.PackSeconds, err = models.change(ctx, f.createModel, func(md *v1alpha1.ModelDistribution) bool {
		return apimeta.IsStatusConditionTrue(md.Status.Conditions, v1alpha1.ConditionReady)
	}); err != nil {
		return r, err
	}
	before, beforeErr := hub.cpu()
	r.SettleSeconds, err = models.change(ctx, f.chooseAllClusters, func(md *v1alpha1.ModelDistribution) bool {
		return md.Status.Phase == v1alpha1.PhaseReady && md.Status.Summary.Clusters == fmt.Sprintf("%d/%[1]d", f.Clusters)
	})
	after, afterErr := hub.cpu()
	if err = errors.Join(err, beforeErr, afterErr); err != nil {
		return r, err
	}
	if r.CPUSeconds = (after - before).Seconds(); f.idle > 0 {
		return r, f.measureRestart(ctx, hub, models, &r)
	}
	r.PeakMiB, err = hub.stop()
	return r, err
}

// measureRestart watches the hub while it is idle, and after a restart. It then checks its registry every few seconds, and
// each time looks at all models.
func (f *fleet) measureRestart(ctx context.Context, hub *hubProcess, models *models, r *result) error {
	var writes [3]int64
	count := func(i int, after time.Duration) (err error) {
		if err = retry.Sleep(ctx, after); err == nil {
			writes[i], err = f.allWrites(ctx)
		}
		return err
	}
	if err := errors.Join(count(0, 5*time.Second), count(1, f.idle)); err != nil { // Events follow the last status
		return err
	}
	pushed, changes := f.registryWrites.Load(), models.conditionChanges()
	first, err := hub.stop()
	if err == nil {
		hub, err = f.startHub(ctx, "--recheck", (f.idle / 3).String())
	}
	if err = cmp.Or(err, count(2, 2*f.idle)); err != nil {
		return err
	}
	r.Restart = &restart{
		IdleWrites: writes[1] - writes[0], Writes: writes[2] - writes[1],
		RegistryWrites: f.registryWrites.Load() - pushed, ConditionChanges: models.conditionChanges() - changes,
	}
	// A hub that hangs would write nothing, too.
	if _, err := models.change(ctx, f.touch, func(md *v1alpha1.ModelDistribution) bool { return md.Spec.DeletionPolicy == v1alpha1.DeletionDelete }); err != nil {
		return err
	}
	second, err := hub.stop()
	r.PeakMiB = max(first, second)
	return err
}

func (f *fleet) createModel(ctx context.Context, md *v1alpha1.ModelDistribution) error {
	md.Spec = v1alpha1.ModelDistributionSpec{
		ModelName: v1alpha1.ModelName(md.Name), ModelVersion: "v1",
		ModelSource: v1alpha1.ModelSource{OSS: &v1alpha1.OSSSource{Region: "cn-hangzhou", Bucket: bucket, Path: v1alpha1.Path(md.Name), Secret: "access"}},
		Targets: v1alpha1.Targets{Registries: []v1alpha1.RegistryTarget{
			{Host: registryHost, Namespace: "models", Options: v1alpha1.RegistryOptions{Type: v1alpha1.RegistryGeneric}},
		}},
	}
	return f.hub.Create(ctx, md)
}

func (f *fleet) chooseAllClusters(ctx context.Context, md *v1alpha1.ModelDistribution) error {
	return f.hub.Patch(ctx, md, client.RawPatch(types.MergePatchType, []byte(`{"spec":{"targets":{"clusters":{"allClusters":true,"preloadConfig":{}}}}}`)))
}

func (f *fleet) touch(ctx context.Context, md *v1alpha1.ModelDistribution) error {
	return f.hub.Patch(ctx, md, client.RawPatch(types.MergePatchType, []byte(`{"spec":{"deletionPolicy":"Delete"}}`)))
}

// models are the ModelDistributions as they were last seen.
type models struct {
	count   int
	mu      sync.Mutex
	last    map[string]*v1alpha1.ModelDistribution
	changes int64 // of conditions
}

func (f *fleet) watchModels(ctx context.Context) (*models, error) {
	changes, err := f.hub.follow(ctx, &v1alpha1.ModelDistributionList{})
	if err != nil {
		return nil, err
	}
	m := &models{count: f.Models, last: map[string]*v1alpha1.ModelDistribution{}}
	f.running.Go(func() {
		for e := range changes.ResultChan() {
			if md, ok := e.Object.(*v1alpha1.ModelDistribution); ok {
				m.mu.Lock()
				if old := m.last[md.Name]; old != nil && !reflect.DeepEqual(old.Status.Conditions, md.Status.Conditions) {
					m.changes++
				}
				m.last[md.Name] = md
				m.mu.Unlock()
			}
		}
		f.fail(errors.New("the watch of the ModelDistributions has ended"))
	})
	return m, nil
}

func (m *models) conditionChanges() int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.changes
}

// change writes each model, and returns the seconds until the hub has seen that and all are done.
func (m *models) change(ctx context.Context, write func(context.Context, *v1alpha1.ModelDistribution) error, done func(*v1alpha1.ModelDistribution) bool) (float64, error) {
	began := time.Now()
	var writing errgroup.Group
	writing.SetLimit(8)
	for i := range m.count {
		writing.Go(func() error {
			return write(ctx, &v1alpha1.ModelDistribution{ObjectMeta: metav1.ObjectMeta{Name: modelName(i), Namespace: metav1.NamespaceDefault}})
		})
	}
	if err := writing.Wait(); err != nil {
		return 0, err
	}
	var late *v1alpha1.ModelDistribution
	ctx, cancel := context.WithTimeout(ctx, 4*time.Minute)
	defer cancel()
	err := wait.PollEvery(ctx, 50*time.Millisecond, func(context.Context) error {
		m.mu.Lock()
		defer m.mu.Unlock()
		for _, late = range m.last {
			if late.Status.ObservedGeneration != late.Generation || !done(late) {
				return errors.New("it has not reached the state")
			}
		}
		if len(m.last) != m.count {
			return fmt.Errorf("%d of %d models were seen", len(m.last), m.count)
		}
		return nil
	})
	if err != nil && late != nil {
		err = fmt.Errorf("%s: %w: %s", late.Name, err, encode(late.Status.Conditions))
	}
	return time.Since(began).Seconds(), err
}
