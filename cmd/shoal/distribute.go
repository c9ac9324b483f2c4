package main

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/cmd/shoal/internal/cli"
	"github.com/shoal-project/shoal/cmd/shoal/internal/distribution"
	"github.com/shoal-project/shoal/cmd/shoal/internal/firstobject"
	"github.com/shoal-project/shoal/cmd/shoal/internal/images"
	"github.com/shoal-project/shoal/controller/registries"
)

const distributeHelp = `Make a model available to Pods. The command creates a ModelDistribution, waits until it is Ready, and prints the volume for
a Pod. The image is kept in Shoal's built-in registry, so you need only a kubeconfig.

SOURCE is anything that shoal push reads. The cluster itself reads a model on Hugging Face (hf://owner/name) or ModelScope
(modelscope://owner/name). It also reads a bucket or an image: with --secret, or with --in-cluster if it has a cloud's role
or needs no login. Everything else, such as a folder, is read on this machine and uploaded through the API server.
In a Pod, the upload goes straight to the registry.

If the command was stopped, run it again to continue. A version never changes: for other files, give another --version.

With --keep N, the version is a checkpoint. When it is Ready, the command deletes all checkpoints of the model but the newest N,
with their images. One stays while a Pod uses its claim. Versions that were distributed without --keep are never deleted.

With --print, the command prints the ModelDistribution, and does nothing else. If its files are on this machine, apply it
in your own way, and then run the command without --print.`

type distributeFlags struct {
	kube     kubeFlags
	uploader images.Uploader
	object   firstobject.Options
	keep     int
	print    bool
	timeout  time.Duration
}

func distributeCommand() *cobra.Command {
	var f distributeFlags
	cmd := &cobra.Command{
		Use:   "distribute SOURCE",
		Short: "Bring a model from a model hub, a bucket or a folder to a claim that Pods can mount",
		Long:  distributeHelp,
		Example: `  shoal distribute hf://Qwen/Qwen3-0.6B
  shoal distribute s3://models/qwen3-8b --secret s3-key --preload
  shoal distribute ./my-model --version v2 --preload
  shoal distribute ./checkpoint-500 --model-name sft --version step-500 --label run=sft --keep 3
  shoal distribute modelscope://Qwen/Qwen3-8B --print > qwen3-8b.yaml`,
		Args: cli.Args("SOURCE"),
		RunE: func(cmd *cobra.Command, args []string) error { return f.run(cmd, args[0]) },
	}
	f.kube.register(cmd)
	f.uploader.Register(cmd)
	fl := cmd.Flags()
	fl.StringVar(&f.object.ModelName, "model-name", "", "name of the model (default: the last part of SOURCE)")
	fl.StringVar(&f.object.Version, "version", "v1", "version of the model")
	fl.StringVar(&f.object.Name, "name", "", "name of the ModelDistribution and its claim (default: MODELNAME-VERSION)")
	fl.StringSliceVar(&f.object.Clusters, "clusters", nil, "clusters that get the model (default: all of the hub)")
	fl.StringToStringVarP(&f.object.Labels, "label", "l", nil, "KEY=VALUE: a label of the ModelDistribution, by which volumes select models")
	fl.BoolVar(&f.object.Preload, "preload", false, "bring the model to all nodes, before a Pod asks for it")
	fl.StringVar(&f.object.Secret, "secret", "", "Secret in the namespace with which the cluster reads the source: docs/sources.md")
	fl.BoolVar(&f.object.InCluster, "in-cluster", false, "let the cluster read a bucket or an image without a Secret: with its cloud role, or anonymously")
	fl.BoolVar(&f.object.Upload, "upload", false, "read the source on this machine, with its token, and upload the files")
	fl.StringVar(&f.object.DeletionPolicy, "deletion-policy", "", "whether uploaded files are deleted with the ModelDistribution: Delete, or Retain (the default)")
	fl.BoolVar(&f.object.Replace, "replace", false, "overwrite other files that a deleted ModelDistribution has left under this version")
	fl.IntVar(&f.keep, "keep", 0, "delete all checkpoints of this model but the newest `N`; needs --model-name and --version")
	fl.BoolVar(&f.print, "print", false, "print the ModelDistribution instead of creating it")
	fl.DurationVar(&f.timeout, "timeout", 0, "how long the command may take (0: no limit)")
	cmd.MarkFlagsMutuallyExclusive("secret", "upload")
	cmd.MarkFlagsMutuallyExclusive("in-cluster", "upload")
	cmd.MarkFlagsMutuallyExclusive("keep", "print")
	return cmd
}

// applyKeep checks --keep, and lets the images of checkpoints go with their objects.
func (f *distributeFlags) applyKeep(cmd *cobra.Command) error {
	const deletes = string(v1alpha1.DeletionDelete)
	switch fl := cmd.Flags(); {
	case !fl.Changed("keep"):
		return nil
	case f.keep < 1:
		return fmt.Errorf("--keep %d: give a number of at least 1", f.keep)
	case f.object.ModelName == "" || !fl.Changed("version"):
		// The default name is that of the folder, such as checkpoint-500. Each would be a series of its own.
		return errors.New("--keep counts the versions of one model: give the same --model-name each time, and a new --version")
	case cmp.Or(f.object.DeletionPolicy, deletes) != deletes:
		return errors.New("--keep deletes the images of old checkpoints: remove --deletion-policy")
	}
	f.object.DeletionPolicy = deletes
	return nil
}

func (f *distributeFlags) run(cmd *cobra.Command, source string) error {
	if err := f.applyKeep(cmd); err != nil {
		return err
	}
	config, namespace, err := f.kube.load(cmd.ErrOrStderr())
	if f.print && errors.Is(err, errNoCluster) {
		namespace, err = cmp.Or(f.kube.namespace, "default"), nil
	}
	if err != nil {
		return err
	}
	f.object.Namespace = namespace
	f.object.Files, f.object.AllowIncomplete = f.uploader.Choice()
	f.object.Store = firstobject.Store{
		OSSRegion: typedFlag(cmd, "oss-region"), OSSEndpoint: typedFlag(cmd, "oss-endpoint"),
		OSSCNAME: isSet(cmd, "oss-cname"), S3PathStyle: isSet(cmd, "s3-path-style"),
	}
	md, err := firstobject.New(source, f.object)
	if err != nil {
		return err
	}
	opts := distribution.DistributeOptions{
		Object: md, Keep: f.keep, Timeout: f.timeout, Out: cmd.OutOrStdout(), Progress: cmd.ErrOrStderr(),
	}
	if registries.IsUpload(md) {
		if firstobject.IsInStore(source) && !f.object.Upload {
			fmt.Fprintln(opts.Progress, "note: the files pass this machine and the API server. "+
				"With --secret or --in-cluster, the cluster reads them itself")
		}
		if err := f.checkUpload(cmd, source, config, md); err != nil {
			return err
		}
		opts.Upload = f.uploader.Upload(cmd, source)
	}
	if f.print {
		return printObject(opts)
	}
	client, err := distribution.NewClient(config, namespace, true)
	if err != nil {
		return err
	}
	return client.Distribute(cmd.Context(), opts)
}

func isSet(cmd *cobra.Command, flag string) bool {
	set, _ := cmd.Flags().GetBool(flag) // the uploader has registered it
	return set
}

func printObject(opts distribution.DistributeOptions) error {
	text, err := distribution.Manifest(opts.Object)
	if err != nil {
		return err
	}
	if opts.Upload != nil {
		fmt.Fprintln(opts.Progress, "note: nothing was uploaded. After you have applied this object, run the same command without --print")
	}
	_, err = opts.Out.Write(text)
	return err
}
