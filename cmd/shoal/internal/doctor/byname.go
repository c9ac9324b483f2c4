package doctor

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/tools/pager"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
)

// gatherByName reads the annotated Pods of all namespaces. Where Shoal does not serve them, they lack their models.
func (f *facts) gatherByName(ctx context.Context, cfg *Config) {
	limits, err := modeluse.LimitMessages(ctx, cfg.Kube.CoreV1(), metav1.NamespaceAll)
	f.limits, f.annotated.err = limits, cmp.Or(f.addAnnotated(ctx, cfg), err)
	switch namespaces := slices.DeleteFunc(f.controllerList("by-name-namespaces"), f.isDeleted); {
	case slices.Contains(namespaces, "*"):
		f.admissionDown = known(tryAdmission(ctx, cfg, metav1.NamespaceDefault))
	case len(namespaces) > 0:
		f.admissionDown = known(tryAdmission(ctx, cfg, namespaces[0]))
	}
}

func (f *facts) addAnnotated(ctx context.Context, cfg *Config) error {
	pages := pager.New(func(ctx context.Context, page metav1.ListOptions) (runtime.Object, error) {
		return cfg.Kube.CoreV1().Pods(metav1.NamespaceAll).List(ctx, page)
	})
	return pages.EachListItem(ctx, metav1.ListOptions{FieldSelector: "status.phase!=Succeeded"}, func(o runtime.Object) error {
		if pod, ok := o.(*corev1.Pod); ok && pod.Annotations[modeluse.Annotation] != "" && pod.DeletionTimestamp == nil {
			f.annotated.value = append(f.annotated.value, *pod)
		}
		return nil
	})
}

// tryAdmission makes a dry run of a Pod with a malformed annotation, which a webhook that answers refuses.
func tryAdmission(ctx context.Context, cfg *Config, namespace string) (down bool, err error) {
	pod := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{GenerateName: "shoal-doctor-", Annotations: map[string]string{modeluse.Annotation: "probe"}},
		Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "probe", Image: "probe"}}},
	}
	_, err = cfg.Kube.CoreV1().Pods(namespace).Create(ctx, pod, dryRun())
	says := func(text string) bool { return strings.Contains(fmt.Sprint(err), text) }
	switch {
	case says(`.shoal.dev" denied the request`):
		return false, nil
	case err == nil, says(`failed calling webhook "standby.shoal.dev"`), says("violates PodSecurity"): // which comes later
		return true, nil
	}
	return false, fmt.Errorf("cannot try the admission of a Pod: %w", err)
}

// judgeByName names the Pods that lack the models of their annotation.
func judgeByName(r *Report, _ *Config, f *facts) {
	if !r.skips(f.admissionDown.err, checkModels) && f.admissionDown.value {
		r.add(checkModels, Error, "admission is down, so new Pods with "+modeluse.Annotation+" are refused or get no model",
			"start shoal-controller or shoal-standby, and "+f.reachAdvice())
	}
	r.skips(f.annotated.err, checkModels)
	stuck, others, overLimit := groups{}, groups{}, groups{}
	for _, pod := range f.annotated.value {
		switch name, missed := pod.Namespace+"/"+pod.Name, modeluse.Missed(&pod); {
		case missed && readySince(&pod) == nil && pod.Status.Phase != corev1.PodFailed:
			stuck.add(modeluse.MissedText, name)
		case missed:
			others.add(modeluse.MissedText, name)
		case f.limits[pod.UID] != "" && pod.Status.Phase == corev1.PodPending && f.lacksRoom(&pod):
			overLimit.add(f.limits[pod.UID], name)
		}
	}
	r.addEach(checkModels, Error, stuck, modeluse.MissedAdvice)
	r.addEach(checkModels, Warning, others, modeluse.MissedAdvice)
	r.addEach(checkModels, Error, overLimit, "")
	for _, d := range f.distributions.value {
		for _, text := range modeluse.OnEarlierRevisions(d) {
			r.add(checkModels, Warning, fmt.Sprintf("%s/%s has moved to %s. %s", d.Namespace, d.Name, d.Status.Revision, text),
				fmt.Sprintf("restart these Pods, or run shoal refresh --undo %s --namespace %s", d.Name, d.Namespace))
		}
	}
}

// lacksRoom reports whether one of a Pod's models still waits for a limit. An Event stays after the limit was raised.
func (f *facts) lacksRoom(pod *corev1.Pod) bool {
	models, _ := modeluse.OfPod(pod.Annotations) // modeluse.Missed has checked it
	return slices.ContainsFunc(models, func(m modeluse.Model) bool {
		return !slices.ContainsFunc(f.distributions.value, func(d *v1alpha1.ModelDistribution) bool {
			return d.Namespace == pod.Namespace && d.Name == m.ClaimName() && !modeluse.WaitsForRoom(d)
		})
	})
}
