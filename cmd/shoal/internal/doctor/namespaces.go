package doctor

import (
	"context"
	"slices"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/internal/text/words"
)

// namespaceList is a value of the chart that puts an object into each of some namespaces. If a namespace is deleted,
// helm upgrade fails. If it is then created again, it lacks the object.
type namespaceList struct {
	value      string
	namespaces []string
	kind, name string // of the object
	level      Level
	effect     string // of its lack

	deleted, lacking []string // among namespaces
}

const roleBinding, serviceAccount = "RoleBinding", "ServiceAccount"

// secretNamespacesValue is the only list that means all namespaces if it is empty.
const secretNamespacesValue = "hub.secretNamespaces"

// readNamespaceLists returns the lists that are set, with the namespaces that are deleted or lack their object.
func (f *facts) readNamespaceLists(ctx context.Context, cfg *Config) ([]namespaceList, error) {
	lists := []namespaceList{{
		value: "byName.namespaces", namespaces: f.controllerList("by-name-namespaces"),
		kind: roleBinding, name: "shoal-by-name", level: Error, effect: "annotated Pods get no new model",
	}, {
		value: "compileCaches.namespaces", namespaces: f.controllerList("cache-namespaces"),
		kind: roleBinding, name: "shoal-compile-caches", level: Warning, effect: "Pods may get no compile cache",
	}}
	// With "*", the chart binds these roles in the whole cluster.
	lists = slices.DeleteFunc(lists, func(l namespaceList) bool { return slices.Contains(l.namespaces, "*") })
	if f.controllerFlag("packer") == "job" {
		lists = append(lists, namespaceList{
			value: "hub.roles.namespaces", namespaces: f.controllerList("role-namespaces"),
			kind: serviceAccount, name: "shoal-pack", level: Warning, effect: "packing Jobs have no cloud role",
		})
	}
	role, err := cfg.Kube.RbacV1().ClusterRoles().Get(ctx, hubRole, metav1.GetOptions{})
	if ignoreNotFound(err) != nil {
		return nil, err
	}
	if err == nil {
		lists = append(lists, namespaceList{
			value: secretNamespacesValue, namespaces: splitList(role.Annotations["shoal.dev/namespaces"]),
			kind: roleBinding, name: hubRole, level: Error, effect: "the hub can read no Secret and run no Job",
		})
	}
	lists = slices.DeleteFunc(lists, func(l namespaceList) bool { return len(l.namespaces) == 0 })
	for i := range lists {
		if err := lists[i].findGaps(ctx, cfg); err != nil {
			return nil, err
		}
	}
	return lists, nil
}

// findGaps sets deleted and lacking.
func (l *namespaceList) findGaps(ctx context.Context, cfg *Config) error {
	for _, name := range l.namespaces {
		if name == "*" {
			continue
		}
		err := l.getObject(ctx, cfg, name)
		if err == nil {
			continue
		}
		if !apierrors.IsNotFound(err) {
			return err
		}
		namespace, err := cfg.Kube.CoreV1().Namespaces().Get(ctx, name, metav1.GetOptions{})
		if ignoreNotFound(err) != nil {
			return err
		}
		if err != nil || namespace.DeletionTimestamp != nil {
			l.deleted = append(l.deleted, name)
		} else {
			l.lacking = append(l.lacking, name)
		}
	}
	return nil
}

func (l *namespaceList) getObject(ctx context.Context, cfg *Config, namespace string) (err error) {
	if l.kind == serviceAccount {
		_, err = cfg.Kube.CoreV1().ServiceAccounts(namespace).Get(ctx, l.name, metav1.GetOptions{})
		return err
	}
	_, err = cfg.Kube.RbacV1().RoleBindings(namespace).Get(ctx, l.name, metav1.GetOptions{})
	return err
}

// isDeleted reports whether one of the chart's lists has a namespace that is gone, or is being deleted.
func (f *facts) isDeleted(namespace string) bool {
	return slices.ContainsFunc(f.lists.value, func(l namespaceList) bool { return slices.Contains(l.deleted, namespace) })
}

func createNamespace(name string) string { return "run kubectl create namespace " + name }

// judgeNamespaces has one finding for all deleted namespaces, because helm upgrade fails while any of them is listed.
func judgeNamespaces(r *Report, _ *Config, f *facts) {
	if r.skips(f.lists.err, checkNamespaces) || len(f.lists.value) == 0 {
		return
	}
	var deleted, values, shorter []string
	for _, l := range f.lists.value {
		if len(l.deleted) == 0 {
			continue
		}
		deleted, values = append(deleted, l.deleted...), append(values, l.value)
		rest := slices.DeleteFunc(slices.Clone(l.namespaces), f.isDeleted)
		if l.value == secretNamespacesValue {
			shorter = append(shorter, onlySecretsOf(rest))
		} else {
			shorter = append(shorter, l.value+"="+helmList(rest))
		}
	}
	if len(deleted) > 0 {
		slices.Sort(deleted)
		deleted = slices.Compact(deleted)
		var steps []string
		for _, name := range deleted {
			steps = append(steps, createNamespace(name))
		}
		r.add(checkNamespaces, Warning,
			words.Names(deleted)+": deleted, but still in "+strings.Join(values, " and ")+", so Helm cannot upgrade Shoal",
			"drop what is deleted with the Helm values "+strings.Join(shorter, " and ")+", or "+
				strings.Join(append(steps, helmAgain), ", then "))
	}
	for _, l := range f.lists.value {
		if len(l.lacking) > 0 {
			r.add(checkNamespaces, l.level, words.Names(l.lacking)+": the "+l.kind+" "+l.name+" of "+l.value+
				" is missing, as in a namespace that was created again, so "+l.effect+" there", helmAgain)
		}
	}
	r.fine(checkNamespaces, "each one that the chart lists exists, and gives Shoal its permissions")
}
