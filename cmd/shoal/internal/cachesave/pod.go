// Package cachesave reads the compile caches of a running Pod, and describes what they were made for. shoal cache save
// calls it. It needs the rights of kubectl cp, and changes nothing in the Pod.
package cachesave

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/scheme"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/remotecommand"
	"k8s.io/streaming/pkg/httpstream"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/compilecache"
	"github.com/shoal-project/shoal/internal/kube/cacheuse"
	"github.com/shoal-project/shoal/internal/text/words"
)

// Source is a container that is ready.
type Source struct {
	Pod       *corev1.Pod
	container *corev1.Container
	imageID   string
	config    *rest.Config
	core      typedcorev1.CoreV1Interface
}

// Open finds a container. Without its name, it takes the same one as kubectl exec.
func Open(ctx context.Context, config *rest.Config, namespace, name, container string) (*Source, error) {
	core, err := typedcorev1.NewForConfig(config)
	if err != nil {
		return nil, err
	}
	if kind, after, ok := strings.Cut(name, "/"); ok {
		if name = after; !slices.Contains([]string{"pod", "pods", "po"}, strings.ToLower(kind)) {
			return nil, fmt.Errorf("name one Pod instead of a %s: see kubectl get pods", kind)
		}
	}
	pod, err := core.Pods(namespace).Get(ctx, name, metav1.GetOptions{})
	if err != nil {
		return nil, fmt.Errorf("namespace %s: %w", namespace, err)
	}
	container = cmp.Or(container, pod.Annotations["kubectl.kubernetes.io/default-container"], pod.Spec.Containers[0].Name)
	i := slices.IndexFunc(pod.Spec.Containers, func(c corev1.Container) bool { return c.Name == container })
	if i < 0 {
		return nil, fmt.Errorf("the Pod %s has no container %q: correct --container", name, container)
	}
	for _, status := range pod.Status.ContainerStatuses {
		if status.Name == container && status.Ready {
			return &Source{Pod: pod, container: &pod.Spec.Containers[i], imageID: status.ImageID, config: config, core: core}, nil
		}
	}
	return nil, fmt.Errorf("the container %s of the Pod %s is not ready, so its caches may be incomplete: wait for it", container, name)
}

// Name returns the cache that the Pod names, or else a name after its workload.
func (s *Source) Name() string {
	workload := strings.TrimSuffix(cmp.Or(s.Pod.GenerateName, s.Pod.Name), "-")
	workload = strings.TrimSuffix(workload, "-"+s.Pod.Labels["pod-template-hash"])
	return cmp.Or(strings.TrimSpace(s.Pod.Annotations[cacheuse.Annotation]), strings.TrimRight(fmt.Sprintf("%.44s", workload), "-.")+"-cache")
}

// Read writes the archive, and returns its record. models are the ModelDistributions of the Pod's namespace.
func (s *Source) Read(ctx context.Context, to io.Writer, folders []string, models []*v1alpha1.ModelDistribution) (*v1alpha1.CompileCache, error) {
	hardware, err := s.hardware(ctx)
	if err != nil {
		return nil, err
	}
	mounted, err := s.models(ctx, models)
	if err != nil {
		return nil, err
	}
	for _, c := range s.Pod.Spec.InitContainers {
		if engine, _ := cacheuse.Injected(&s.Pod.Spec); c.Name == cacheuse.RestoreContainer && engine == s.container && len(c.Args) > 2 {
			folders = slices.Concat(folders, c.Args[2:]) // a new version keeps the folders of the one that the Pod has got
		}
	}
	var size compilecache.Size
	record, err := shell(s.run).findFolders(ctx, s.container.VolumeMounts, folders)
	if err == nil {
		size, err = shell(s.run).pack(ctx, to, cacheuse.Paths(record), s.container.VolumeMounts)
	}
	if err != nil {
		return nil, fmt.Errorf("read the caches of %s, container %s: %w", s.Pod.Name, s.container.Name, err)
	}
	if cacheuse.User(&s.Pod.Spec, s.container) != nil {
		record.ImageUser = nil
	}
	record.Image, record.ImageDigest = s.container.Image, cacheuse.Digest(s.imageID)
	record.Hardware, record.Models, record.Bytes, record.SavedAt = hardware, mounted, size.Bytes, metav1.Now()
	return record, nil
}

// Obstacle returns why a new Pod with the same spec would not get the cache, or nil.
func (s *Source) Obstacle(record *v1alpha1.CompileCache) error {
	spec := s.Pod.Spec.DeepCopy()
	if engine, _ := cacheuse.Injected(spec); engine != nil {
		return nil
	}
	return cacheuse.Restorer{}.Inject(spec, s.container.DeepCopy(), record, nil)
}

func (s *Source) hardware(ctx context.Context) (map[string]string, error) {
	node, err := s.core.Nodes().Get(ctx, s.Pod.Spec.NodeName, metav1.GetOptions{})
	if err == nil {
		return cacheuse.Hardware(node), nil
	}
	if choice, _ := compilecache.ParseChoice(s.Pod.Annotations[cacheuse.ChoiceAnnotation]); choice.Hardware != nil {
		return choice.Hardware, nil
	}
	return nil, fmt.Errorf("the GPU type is not known: give the Pod the annotation %s in a namespace of compileCaches.namespaces, "+
		"or ask for the right to get nodes: %w", cacheuse.Annotation, err)
}

func (s *Source) models(ctx context.Context, own []*v1alpha1.ModelDistribution) (models []string, failed error) {
	models = cacheuse.Models(s.Pod, s.container, func(name string) (string, bool) {
		if i := slices.IndexFunc(own, func(md *v1alpha1.ModelDistribution) bool { return md.Name == name }); i >= 0 {
			return own[i].Status.Digest, true
		}
		claim, err := s.core.PersistentVolumeClaims(s.Pod.Namespace).Get(ctx, name, metav1.GetOptions{})
		failed = cmp.Or(failed, err)
		return "", err == nil && slices.ContainsFunc(claim.OwnerReferences, func(o metav1.OwnerReference) bool { return o.Kind == "ModelReplica" })
	})
	return models, failed
}

// run is a shell. It uses WebSocket, which proxies pass on. Before Kubernetes 1.30, only SPDY works.
func (s *Source) run(ctx context.Context, out io.Writer, script string, args ...string) error {
	options := &corev1.PodExecOptions{
		Container: s.container.Name, Command: append([]string{"/bin/sh", "-c", script, "sh"}, args...), Stdout: true, Stderr: true,
	}
	at := s.core.RESTClient().Post().Namespace(s.Pod.Namespace).Resource("pods").Name(s.Pod.Name).SubResource("exec").
		VersionedParams(options, scheme.ParameterCodec).URL()
	websocket, errWebsocket := remotecommand.NewWebSocketExecutor(s.config, http.MethodGet, at.String())
	spdy, errSPDY := remotecommand.NewSPDYExecutor(s.config, http.MethodPost, at)
	either, err := remotecommand.NewFallbackExecutor(websocket, spdy, func(err error) bool {
		return httpstream.IsUpgradeFailure(err) || httpstream.IsHTTPSProxyError(err)
	})
	if err = cmp.Or(errWebsocket, errSPDY, err); err != nil {
		return err
	}
	var complaints firstBytes
	err = either.StreamWithContext(ctx, remotecommand.StreamOptions{Stdout: out, Stderr: &complaints})
	if err != nil && ctx.Err() == nil && len(complaints) > 0 {
		return fmt.Errorf("%.500s", words.OneLine(string(complaints)))
	}
	return err
}
