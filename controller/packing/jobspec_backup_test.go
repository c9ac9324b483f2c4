package packing

import (
	"testing"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/kube/velero"
)

func TestJobsStayOutOfBackups(t *testing.T) {
	md := &v1alpha1.ModelDistribution{}
	job := newJob(md, jobTask{}, JobConfig{})
	for kind, labels := range map[string]map[string]string{
		"Job": job.Labels, "Pod": job.Spec.Template.Labels, "ServiceAccount": newServiceAccount(md).Labels,
	} {
		if labels[velero.ExcludeLabel] != "true" {
			t.Errorf("backups have the %s", kind)
		}
	}
}
