package doctor

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/kube/podmodels"
)

// allowedNamespace has the facts of a namespace whose Pods may name models.
type allowedNamespace struct {
	pods   fact[[]corev1.Pod] // those with the annotation
	limits fact[map[types.UID]string]
}

func (f *facts) gatherByName(ctx context.Context, cfg *Config) {
	if f.controllerFlag("by-name-namespaces") == "" {
		return
	}
	namespaces := strings.Split(f.controllerFlag("by-name-namespaces"), ",")
	if slices.Contains(namespaces, "*") {
		namespaces = []string{metav1.NamespaceAll}
	}
	for _, name := range namespaces {
		f.allowed = append(f.allowed, allowedNamespace{
			pods:   known(listAnnotated(ctx, cfg, name)),
			limits: known(podmodels.LimitMessages(ctx, cfg.Kube.CoreV1(), name)),
		})
	}
	f.admissionDown = known(tryAdmission(ctx, cfg, cmp.Or(namespaces[0], metav1.NamespaceDefault)))
}

func listAnnotated(ctx context.Context, cfg *Config, namespace string) (pods []corev1.Pod, err error) {
	page := metav1.ListOptions{FieldSelector: "status.phase!=Succeeded", Limit: 500}
	for {
		list, err := cfg.Kube.CoreV1().Pods(namespace).List(ctx, page)
		if err != nil {
			return nil, err
		}
		isOther := func(p corev1.Pod) bool { return p.Annotations[modeluse.Annotation] == "" || p.DeletionTimestamp != nil }
		pods = append(pods, slices.DeleteFunc(list.Items, isOther)...)
		if page.Continue = list.Continue; page.Continue == "" {
			return pods, nil
		}
	}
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
			"start shoal-controller or shoal-standby, and let the control plane reach port 10250 of their Pods")
	}
	missed, overLimit := map[Level]groups{Error: {}, Warning: {}}, groups{}
	for _, namespace := range f.allowed {
		r.skips(cmp.Or(namespace.pods.err, namespace.limits.err), checkModels)
		for _, pod := range namespace.pods.value {
			name, limit := pod.Namespace+"/"+pod.Name, namespace.limits.value[pod.UID]
			switch isMissed := podmodels.Missed(&pod); {
			case isMissed && (readySince(&pod) != nil || pod.Status.Phase == corev1.PodFailed):
				missed[Warning].add(podmodels.MissedText, name)
			case isMissed:
				missed[Error].add(podmodels.MissedText, name)
			case limit != "" && pod.Status.Phase == corev1.PodPending && f.lacksRoom(&pod):
				overLimit.add(limit, name)
			}
		}
	}
	r.addEach(checkModels, Error, missed[Error], podmodels.MissedAdvice)
	r.addEach(checkModels, Warning, missed[Warning], podmodels.MissedAdvice)
	r.addEach(checkModels, Error, overLimit, "")
}

// lacksRoom reports whether one of a Pod's models still waits for a limit. An Event stays after the limit was raised.
func (f *facts) lacksRoom(pod *corev1.Pod) bool {
	models, _ := modeluse.OfPod(pod.Annotations) // podmodels.Missed has checked it
	return slices.ContainsFunc(models, func(m modeluse.Model) bool {
		return !slices.ContainsFunc(f.distributions.value, func(d *v1alpha1.ModelDistribution) bool {
			return d.Namespace == pod.Namespace && d.Name == m.ClaimName() && !podmodels.WaitsForRoom(d)
		})
	})
}
