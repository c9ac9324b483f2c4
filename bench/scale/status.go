package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/test/cluster"
	"github.com/shoal-project/shoal/test/serviceproxy"
)

// reuseTime is longer than the controller reuses the tracker's list of nodes.
const reuseTime = 31 * time.Second

// measureStatus runs shoal status -A three times. Each run has to wait for the tracker.
func (r *region) measureStatus(ctx context.Context, out *result) error {
	proxy, err := serviceproxy.Start(r.api.control.Config(), r.controllerAddr)
	if err != nil {
		return err
	}
	defer proxy.Close()
	kubeconfig := filepath.Join(r.dir, "status.kubeconfig")
	err = errors.Join(proxy.WriteKubeconfig(r.api.control.Kubeconfig(cluster.Admin), kubeconfig),
		inParallel(r.Models, func(i int) error { return r.api.addDistribution(ctx, modelName(i)) }),
		inParallel(r.Adapters, func(i int) error { return r.api.addDistribution(ctx, adapterName(i)) }))
	if err != nil {
		return err
	}
	for _, pause := range []time.Duration{reportEvery, reuseTime, reuseTime} {
		if err := retry.Sleep(ctx, pause); err != nil {
			return err
		}
		began := time.Now()
		table, err := exec.CommandContext(ctx, r.shoal, "status", "-A", "--kubeconfig", kubeconfig).CombinedOutput()
		seconds := time.Since(began).Seconds()
		if err := cmp.Or(err, r.checkTable(string(table))); err != nil {
			return fmt.Errorf("shoal status -A after %.1f s: %w\n...%s", seconds, err, table[max(0, len(table)-1000):])
		}
		out.StatusSeconds = max(out.StatusSeconds, seconds)
		fmt.Printf("  shoal status -A: %.2f s\n", seconds)
	}
	return nil
}

// usedModel matches the columns from PHASE to LAST USED of a model that has Pods and nodes.
var usedModel = regexp.MustCompile(` Ready +1GiB +[1-9]\d* +[1-9]\d* +now `)

// checkTable returns an error unless each model and adapter has a line with all its figures.
func (r *region) checkTable(table string) error {
	lines := strings.Split(strings.TrimSpace(table), "\n")[1:]
	if i := slices.IndexFunc(lines, func(line string) bool { return !usedModel.MatchString(line) }); i >= 0 {
		return fmt.Errorf("a line lacks figures: %q", lines[i])
	}
	if want := r.Models + r.Adapters; len(lines) != want {
		return fmt.Errorf("%d lines, want %d", len(lines), want)
	}
	return nil
}

// addDistribution creates the ModelDistribution of a replica, with the status that a hub would write.
func (s *apiServer) addDistribution(ctx context.Context, name string) error {
	replica := newReplica(name)
	image, digest, _ := strings.Cut(replica.Spec.Reference, "@")
	d := &v1alpha1.ModelDistribution{
		ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name},
		Spec: v1alpha1.ModelDistributionSpec{
			ModelName: replica.Spec.ModelName, ModelVersion: replica.Spec.ModelVersion,
			ModelSource: v1alpha1.ModelSource{Image: &v1alpha1.ImageSource{Reference: replica.Spec.Reference}},
			Targets:     v1alpha1.Targets{Clusters: &v1alpha1.ClusterTargets{Names: []v1alpha1.ClusterName{clusterName}}},
		},
	}
	if err := s.Create(ctx, d); err != nil {
		return err
	}
	bytes := replica.Spec.Bytes
	d.Status = v1alpha1.ModelDistributionStatus{
		ObservedGeneration: 1, Phase: v1alpha1.PhaseReady, Revision: digest, Digest: digest, Bytes: bytes,
		FirstImage: replica.Spec.Reference, Packing: &v1alpha1.PackingStatus{TotalBytes: bytes, DoneBytes: bytes},
		Registries: []v1alpha1.RegistryStatus{{Reference: image + ":v1", State: v1alpha1.RegistrySynced, Digest: digest, Bytes: bytes}},
		Clusters:   []v1alpha1.ClusterStatus{{Name: clusterName, Replica: replica.Name, Reference: replica.Spec.Reference, Ready: true}},
		Summary:    v1alpha1.Summary{Packed: "100%", Registries: "1/1", Clusters: "1/1"},
	}
	for _, kind := range []string{
		v1alpha1.ConditionSourceResolved, v1alpha1.ConditionPackaged, v1alpha1.ConditionSynced, v1alpha1.ConditionDistributed,
		v1alpha1.ConditionPreloaded, v1alpha1.ConditionHealthy, v1alpha1.ConditionReady,
	} {
		d.Status.Conditions = append(d.Status.Conditions, metav1.Condition{
			Type: kind, Status: metav1.ConditionTrue, Reason: "Done", Message: "the image is " + digest,
			ObservedGeneration: 1, LastTransitionTime: metav1.Now(),
		})
	}
	return s.Status().Update(ctx, d)
}
