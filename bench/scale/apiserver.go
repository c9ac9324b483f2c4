package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	clientgoscheme "k8s.io/client-go/kubernetes/scheme"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/test/cluster"
)

const (
	namespace = "team-a"
	// nodesPerModel preload each model, and groupSize adapters have the same label.
	nodesPerModel, groupSize = 40, 100
)

// apiServer is a real API server without controllers.
type apiServer struct {
	client.Client
	control *cluster.ControlPlane
	watched cache.Cache
}

// connect creates Shoal's CRDs, the namespaces and the clients.
func (s *apiServer) connect(ctx context.Context, tools, dir string) (err error) {
	for _, line := range []string{
		"create -f charts/shoal/files/crds", "wait --for=condition=Established crd --all",
		"create namespace shoal-system", "create namespace " + namespace,
		"create serviceaccount default -n " + namespace, "create serviceaccount shoal-viewer -n shoal-system",
	} {
		args := append(strings.Fields(line), "--kubeconfig", s.control.Kubeconfig(cluster.Admin), "--cache-dir", dir)
		out, err := exec.CommandContext(ctx, filepath.Join(tools, "kubectl"), args...).CombinedOutput()
		if err != nil {
			return fmt.Errorf("kubectl %s: %w: %s", line, err, out)
		}
	}
	scheme, config := runtime.NewScheme(), s.control.Config()
	config.QPS = -1
	kinds := runtime.NewSchemeBuilder(clientgoscheme.AddToScheme, shoalv1alpha1.AddToScheme, v1alpha1.AddToScheme)
	if err := kinds.AddToScheme(scheme); err != nil {
		return err
	}
	s.Client, err = client.New(config, client.Options{Scheme: scheme})
	if err == nil {
		s.watched, err = cache.New(config, cache.Options{Scheme: scheme, DefaultUnsafeDisableDeepCopy: new(true)})
	}
	return err
}

// inParallel calls do for 0 to n-1.
func inParallel(n int, do func(i int) error) error {
	var group errgroup.Group
	group.SetLimit(8)
	for i := range n {
		group.Go(func() error { return do(i) })
	}
	return group.Wait()
}

func modelName(i int) string { return fmt.Sprintf("model-%04d", i) }

func adapterName(i int) string { return fmt.Sprintf("adapter-%04d", i) }

// shareAuthority stores the certificate authority of a folder for the controller's --ca-secret.
func (s *apiServer) shareAuthority(ctx context.Context, dir string) error {
	cert, certErr := os.ReadFile(filepath.Join(dir, "ca.crt"))
	key, keyErr := os.ReadFile(filepath.Join(dir, "ca.key"))
	return errors.Join(certErr, keyErr, s.Create(ctx, &corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Namespace: "shoal-system", Name: authoritySecret}, Type: corev1.SecretTypeTLS,
		Data: map[string][]byte{corev1.TLSCertKey: cert, corev1.TLSPrivateKeyKey: key},
	}))
}

// fill creates the nodes, models, adapters and Pods. One Pod on each node mounts a model.
func (s *apiServer) fill(ctx context.Context, cfg config) error {
	return errors.Join(
		inParallel(cfg.Nodes, func(i int) error { return s.addNode(ctx, nodeName(i)) }),
		inParallel(cfg.Models, func(i int) error {
			r := newReplica(modelName(i))
			r.Spec.PreloadConfig = &v1alpha1.PreloadConfig{NodeCount: new(int32(nodesPerModel))}
			return s.Create(ctx, r)
		}),
		inParallel(cfg.Adapters, func(i int) error {
			r := newReplica(adapterName(i))
			r.Annotations = map[string]string{shoalv1alpha1.LabelsAnnotation: fmt.Sprint("group=", i/groupSize)}
			return s.Create(ctx, r)
		}),
		inParallel(cfg.Pods, func(i int) error {
			pod := newPod(fmt.Sprint("running-", i), i%cfg.Nodes, modelName(i%cfg.Models))
			if i >= cfg.Nodes {
				pod.Spec.Volumes = nil
			}
			return errors.Join(s.Create(ctx, pod), s.runPod(ctx, pod))
		}),
	)
}

func (s *apiServer) addNode(ctx context.Context, name string) error {
	labels := map[string]string{corev1.LabelHostname: name}
	for i := range 25 {
		labels[fmt.Sprint("example.com/label-", i)] = "value"
	}
	room := corev1.ResourceList{
		"cpu": resource.MustParse("96"), "memory": resource.MustParse("1Ti"), "pods": resource.MustParse("110"),
	}
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: labels}, Status: corev1.NodeStatus{
		Capacity: room, Allocatable: room,
		Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}},
	}}
	if err := s.Create(ctx, node); err != nil {
		return err
	}
	node.Spec.Taints = nil // admission has marked it as not ready
	driver := &storagev1.CSINode{ObjectMeta: metav1.ObjectMeta{Name: name}}
	driver.Spec.Drivers = []storagev1.CSINodeDriver{{Name: "csi.shoal.dev", NodeID: name}}
	return errors.Join(s.Update(ctx, node), s.Create(ctx, driver))
}

func newReplica(name string) *shoalv1alpha1.ModelReplica {
	return &shoalv1alpha1.ModelReplica{
		ObjectMeta: metav1.ObjectMeta{Name: namespace + "." + name},
		Spec: shoalv1alpha1.ModelReplicaSpec{
			ModelName: v1alpha1.ModelName(name), ModelVersion: "v1", Reference: referenceOf(name), Bytes: 1 << 30,
			Volume: v1alpha1.VolumeCSI, ClaimName: name, Namespaces: []v1alpha1.NamespaceName{namespace},
		},
	}
}

func newPod(name string, node int, claim string) *corev1.Pod {
	server := corev1.Container{Name: "server", Image: registryHost + "/server:v1"}
	server.Resources.Requests = corev1.ResourceList{"cpu": resource.MustParse("1")}
	for i := range 5 {
		server.Env = append(server.Env, corev1.EnvVar{Name: fmt.Sprint("SETTING_", i), Value: strings.Repeat("x", 200)})
	}
	model := corev1.Volume{Name: "model"}
	model.PersistentVolumeClaim = &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim}
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: namespace},
		Spec: corev1.PodSpec{
			NodeName: nodeName(node), Containers: []corev1.Container{server}, Volumes: []corev1.Volume{model},
			AutomountServiceAccountToken: new(false),
		},
	}
}

func (s *apiServer) runPod(ctx context.Context, pod *corev1.Pod) error {
	pod.Status.Phase = corev1.PodRunning
	return s.Status().Update(ctx, pod)
}

// manageVolumes binds claims, and releases deleted claims and volumes. Kubernetes' own controller
// would need many minutes for that, at its 20 requests a second.
func (s *apiServer) manageVolumes(ctx context.Context) error {
	var claims corev1.PersistentVolumeClaimList
	var volumes corev1.PersistentVolumeList
	errs := []error{s.watched.List(ctx, &claims), s.watched.List(ctx, &volumes)}
	bind := client.RawPatch(types.MergePatchType, []byte(`{"status":{"phase":"Bound"}}`))
	release := client.RawPatch(types.MergePatchType, []byte(`{"metadata":{"finalizers":null}}`))
	for _, claim := range claims.Items {
		if claim.DeletionTimestamp != nil {
			errs = append(errs, s.Patch(ctx, claim.DeepCopy(), release))
		} else if claim.Status.Phase != corev1.ClaimBound {
			errs = append(errs, s.Status().Patch(ctx, claim.DeepCopy(), bind))
		}
	}
	for _, volume := range volumes.Items {
		if volume.DeletionTimestamp != nil {
			errs = append(errs, s.Patch(ctx, volume.DeepCopy(), release))
		}
	}
	return errors.Join(errs...)
}
