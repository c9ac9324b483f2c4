package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/cmd/shoal/internal/cachesave"
	"github.com/shoal-project/shoal/cmd/shoal/internal/cli"
	"github.com/shoal-project/shoal/cmd/shoal/internal/distribution"
	"github.com/shoal-project/shoal/cmd/shoal/internal/firstobject"
	"github.com/shoal-project/shoal/cmd/shoal/internal/images"
	"github.com/shoal-project/shoal/internal/compilecache"
	"github.com/shoal-project/shoal/internal/kube/cacheuse"
	"github.com/shoal-project/shoal/internal/text/words"
)

const cacheSaveHelp = `Save the compile caches of a ready Pod as a new version. Pods with the annotation shoal.dev/cache then start with a copy, if
they have the same image, GPU type and model. The version is a ModelDistribution in the built-in registry.

The command finds the folders of vLLM, SGLang, Triton, FlashInfer and DeepGEMM. The container needs /bin/sh and GNU tar.`

func cacheCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "cache", Short: "Let new Pods start with the kernels that another Pod has compiled"}
	cmd.AddCommand(cacheSaveCommand(), &cobra.Command{
		Use: "restore FOLDER...", Short: "Unpack a compile cache in a Pod's init container", Hidden: true,
		Run: func(cmd *cobra.Command, folders []string) {
			result := compilecache.Restore(cmd.Context(), compilecache.Root, folders)
			fmt.Fprintln(cmd.OutOrStdout(), result)
			if f, err := os.OpenFile(corev1.TerminationMessagePathDefault, os.O_WRONLY, 0); err == nil {
				fmt.Fprint(f, result) // the controller turns it into an Event
				f.Close()
			}
		},
	})
	return cmd
}

type cacheSaveFlags struct {
	kube                  kubeFlags
	object                firstobject.Options
	container, hubContext string
	folders               []string
	timeout               time.Duration
}

func cacheSaveCommand() *cobra.Command {
	var f cacheSaveFlags
	cmd := &cobra.Command{
		Use:   "save POD",
		Short: "Save the compile caches of a running Pod",
		Long:  cacheSaveHelp,
		Example: `  shoal cache save vllm-6d4b75cb6d-x7k2p
  shoal cache save server-0 --name kernels --folder /opt/engine/build`,
		Args: cli.Args("POD"),
		RunE: func(cmd *cobra.Command, args []string) error { return f.run(cmd, args[0]) },
	}
	f.kube.register(cmd)
	fl := cmd.Flags()
	fl.StringVar(&f.object.ModelName, "name", "", "name of the cache (default: that in the Pod's annotation, or else WORKLOAD-cache)")
	fl.StringVar(&f.object.Version, "version", "", "version of the cache (default: the next of v1, v2, ...)")
	fl.StringVarP(&f.container, "container", "c", "", "container of the engine (default: as for kubectl exec)")
	fl.StringArrayVar(&f.folders, "folder", nil, "another folder of the container to save; can be repeated")
	fl.StringVar(&f.hubContext, "hub-context", "", "context of the hub, if the Pod is in another cluster")
	fl.StringSliceVar(&f.object.Clusters, "clusters", nil, "clusters that get the cache (default: all of the hub)")
	fl.BoolVar(&f.object.Preload, "preload", false, "bring the cache to all nodes, before a Pod asks for it")
	fl.DurationVar(&f.timeout, "timeout", 0, "how long uploading and waiting for Ready may take (0: no limit)")
	return cmd
}

func (f *cacheSaveFlags) run(cmd *cobra.Command, pod string) error {
	ctx, notes := cmd.Context(), cmd.ErrOrStderr()
	config, namespace, err := f.kube.load(notes)
	if err != nil {
		return err
	}
	source, err := cachesave.Open(ctx, config, namespace, pod, f.container)
	if err != nil {
		return err
	}
	hub, err := (&kubeFlags{f.kube.kubeconfig, cmp.Or(f.hubContext, f.kube.context), namespace}).distributions(notes)
	if err != nil {
		return err
	}
	existing, err := hub.InNamespace(ctx)
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "shoal-cache-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	file := filepath.Join(dir, compilecache.File)
	f.object.Namespace, f.object.ModelName = namespace, cmp.Or(f.object.ModelName, source.Name())
	if _, err := newCacheVersion(file, f.object, existing); err != nil {
		return err
	}
	fmt.Fprintln(notes, "reading the caches of", source.Pod.Name)
	record, err := f.read(ctx, source, file, existing)
	if err != nil {
		return err
	}
	printCache(notes, record)
	md, err := f.upload(cmd, hub, file, record)
	if err != nil {
		return err
	}
	if err := source.Obstacle(record); err != nil {
		fmt.Fprintln(notes, "warning: Pods like this one do not get the cache, because", err)
	}
	if source.Pod.Annotations[cacheuse.ChoiceAnnotation] == "" {
		fmt.Fprintf(notes, "note: Pods get the cache only if Shoal's chart value compileCaches.namespaces has %s\n", namespace)
	}
	_, err = fmt.Fprintf(cmd.OutOrStdout(), "# For a Pod in the namespace %s:\nmetadata:\n  annotations:\n    %s: %q\n",
		namespace, cacheuse.Annotation, md.Spec.ModelName)
	return err
}

func (f *cacheSaveFlags) read(
	ctx context.Context, source *cachesave.Source, file string, models []*v1alpha1.ModelDistribution,
) (*v1alpha1.CompileCache, error) {
	archive, err := os.Create(file)
	if err != nil {
		return nil, err
	}
	record, err := source.Read(ctx, archive, f.folders, models)
	return record, errors.Join(err, archive.Close())
}

func (f *cacheSaveFlags) upload(
	cmd *cobra.Command, hub *distribution.Client, file string, record *v1alpha1.CompileCache,
) (*v1alpha1.ModelDistribution, error) {
	existing, err := hub.InNamespace(cmd.Context()) // another command may have added a version meanwhile
	if err != nil {
		return nil, err
	}
	md, err := newCacheVersion(file, f.object, existing)
	if err != nil {
		return nil, err
	}
	md.Spec.CompileCache = record
	return md, hub.Distribute(cmd.Context(), distribution.DistributeOptions{
		Object: md, Upload: images.UploadFile(cmd, file, file+".state"), Timeout: f.timeout, Out: io.Discard, Progress: cmd.ErrOrStderr(),
	})
}

// newCacheVersion returns the object for a new version. If that is named, it can replace one whose upload was stopped.
func newCacheVersion(file string, opts firstobject.Options, existing []*v1alpha1.ModelDistribution) (*v1alpha1.ModelDistribution, error) {
	for _, md := range existing {
		if md.Name == opts.ModelName && md.Spec.CompileCache != nil { // the Pod names one version
			opts.ModelName = string(md.Spec.ModelName)
		}
	}
	last := 0
	for _, md := range existing {
		switch {
		case string(md.Spec.ModelName) != opts.ModelName:
		case md.Spec.CompileCache == nil:
			return nil, fmt.Errorf("%s is the name of a model: give the cache another --name, such as %[1]s-cache", opts.ModelName)
		case string(md.Spec.ModelVersion) == opts.Version && md.Status.Digest == "":
			opts.Replace = true
		case string(md.Spec.ModelVersion) == opts.Version:
			return nil, fmt.Errorf("%s exists, and a version never changes: give another --version, or none", md.Name)
		default:
			number, _ := strconv.Atoi(strings.TrimPrefix(string(md.Spec.ModelVersion), "v")) // 0 for other names
			last = max(last, number)
		}
	}
	if len(opts.ModelName) > 50 || len(validation.IsDNS1123Subdomain(opts.ModelName)) > 0 {
		return nil, fmt.Errorf("a cache cannot be called %.70q: give --name with up to 50 lower-case letters, digits, '-' and '.'", opts.ModelName)
	}
	opts.Version, opts.DeletionPolicy = cmp.Or(opts.Version, fmt.Sprint("v", last+1)), string(v1alpha1.DeletionDelete)
	md, err := firstobject.New(file, opts)
	if err != nil {
		return nil, err
	}
	md.Labels = map[string]string{cacheuse.Annotation: opts.ModelName, cacheuse.VersionLabel: md.Name}
	return md, nil
}

func printCache(to io.Writer, c *v1alpha1.CompileCache) {
	fmt.Fprint(to, words.Table([][]string{
		{"folders", fmt.Sprintf("%s (%s)", strings.Join(cacheuse.Paths(c), ", "), words.Bytes(c.Bytes))},
		{"image", c.Image},
		{"GPU type", cmp.Or(cacheuse.GPUType(c.Hardware), "unknown: if your nodes have different GPUs, give them the label shoal.dev/gpu-type")},
		{"model", cmp.Or(strings.Join(c.Models, ", "), "unknown: give the cache of each model its own name")},
	}))
}
