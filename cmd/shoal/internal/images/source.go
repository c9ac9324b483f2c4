package images

import (
	"context"
	"encoding/csv"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/spf13/cobra"

	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/source"
	"github.com/shoal-project/shoal/internal/source/azure"
	"github.com/shoal-project/shoal/internal/source/bucket"
	"github.com/shoal-project/shoal/internal/source/folder"
	"github.com/shoal-project/shoal/internal/source/gcs"
	"github.com/shoal-project/shoal/internal/source/modelhub"
	"github.com/shoal-project/shoal/internal/source/oss"
	"github.com/shoal-project/shoal/internal/source/remote"
	"github.com/shoal-project/shoal/internal/source/s3"
)

// sourceHelp is the part of the help of shoal push that describes SOURCE.
const sourceHelp = `SOURCE is a folder, a single file, or one of:

  hf://owner/name           a model on Hugging Face; HF_TOKEN or "hf auth login", HF_PROFILE, HF_ENDPOINT
  modelscope://owner/name   a model on ModelScope; MODELSCOPE_API_TOKEN or "modelscope login", MODELSCOPE_ENDPOINT
  https://...               the web address of a model, folder or file on one of these sites
  oss://bucket/path         a folder or an object in an Alibaba Cloud OSS bucket; OSS_ACCESS_KEY_ID,
                            OSS_ACCESS_KEY_SECRET and, for STS, OSS_SESSION_TOKEN
  s3://bucket/path          the same for Amazon S3 and compatible stores; AWS_ACCESS_KEY_ID,
                            AWS_SECRET_ACCESS_KEY, AWS_SESSION_TOKEN, AWS_REGION, AWS_ENDPOINT_URL
  gs://bucket/path          the same for Google Cloud Storage; GOOGLE_APPLICATION_CREDENTIALS or
                            "gcloud auth application-default login"
  az://container/path       the same for Azure Blob Storage; AZURE_STORAGE_CONNECTION_STRING, or
                            AZURE_STORAGE_ACCOUNT with AZURE_STORAGE_SAS_TOKEN, AZURE_STORAGE_KEY or "az login".
                            Also https://account.blob.core.windows.net/container/path, which may end with a SAS
  oci://registry/name:tag   an image or artifact of another tool, such as modctl, KitOps or oras. An image that
                            Kubernetes can mount is copied unchanged

The environment variables have the same names as in the official tools. To read another revision than the default branch of
a model, append @REVISION: a branch, a tag or a commit. Without a key, a bucket is read with the profile or role that the
cloud's SDK finds, or anonymously. hf://owner/name:Q4_K_M is short for --quantization Q4_K_M.
For one folder or file of a model, write hf://owner/name/path, or hf://models/owner/name@REVISION/path.

A folder can be a download, a git clone, or a model in the cache of Hugging Face's client. Files that tools need only for
themselves, such as .git and .cache, are left out. The command refuses incomplete models: with missing or cut-off weights,
with git-lfs pointers instead of files, or with a download that is still running. It also refuses a source with
logins, such as a token of Hugging Face, a private key, or the credentials of Docker or a cloud.`

// sourceFlags say how a source is read, and which of its files are packed.
type sourceFlags struct {
	endpoint, region           string
	insecure, cname, pathStyle bool
	files                      source.Globs
	allowLostSignatures        bool // of an image that is copied
}

func (f *sourceFlags) register(cmd *cobra.Command) {
	registerLostSignatures(cmd, &f.allowLostSignatures)
	flags := cmd.Flags()
	flags.StringVar(&f.endpoint, "oss-endpoint", "", "OSS endpoint, with HTTPS unless it begins with http:// (default: the public endpoint of the region)")
	flags.StringVar(&f.region, "oss-region", "", "region of the OSS bucket, such as cn-hangzhou (default: that of the endpoint)")
	flags.BoolVar(&f.insecure, "oss-insecure", false, "allow an OSS endpoint with http://")
	flags.BoolVar(&f.cname, "oss-cname", false, "--oss-endpoint is a custom domain of the bucket")
	flags.BoolVar(&f.pathStyle, "s3-path-style", false, "always put the bucket's name into the path, also if the endpoint's host begins with it")
	flags.Var((*patternsFlag)(&f.files.Include), "include", `pack only files and folders that match a glob: by name ("*.{json,gguf}", "Q4_K_M"), or by path ("onnx/*.onnx")`)
	flags.Var((*patternsFlag)(&f.files.Exclude), "exclude", "do not pack files and folders that match a glob")
	flags.StringVar(&f.files.Quantization, "quantization", "", "of the GGUF files, pack only this quantization, such as Q4_K_M")
	flags.Func("weights", "pack `one|all` of the copies of the weights, such as original/ and safetensors (default all)", func(value string) error {
		f.files.OneCopy = strings.EqualFold(value, "one")
		if !f.files.OneCopy && !strings.EqualFold(value, "all") {
			return errors.New("write one or all")
		}
		return nil
	})
}

// patternsFlag is a flag with patterns. Commas separate them, except in {a,b}, in [a,b], in double
// quotes, and after a backslash.
type patternsFlag []string

// Type implements pflag.Value.
func (*patternsFlag) Type() string { return "strings" }

// String implements pflag.Value.
func (p *patternsFlag) String() string { return strings.Join(*p, ",") }

// Set implements pflag.Value.
func (p *patternsFlag) Set(value string) error {
	if value == "" {
		return nil
	}
	fields, err := csv.NewReader(strings.NewReader(value)).Read()
	if err != nil {
		return err
	}
	start := 0
	for i := range fields {
		// A pattern that was cut at one of its own commas is not valid.
		pattern := strings.Join(fields[start:i+1], ",")
		valid := source.Globs{Include: []string{pattern}}.Check() == nil
		if valid || pattern == "" || i == len(fields)-1 {
			*p, start = append(*p, pattern), i+1
		}
	}
	return nil
}

// openSource is a source that has been opened. It has either files to pack, or an image to copy.
type openSource struct {
	files publish.Source
	image *registry.Repository // of an image that Pods can mount as it is
	close func()
}

// open opens a folder, or the URL of a bucket, of a model on a model hub, or of an image. It stores checksums of a folder's
// files below state.
func (f *sourceFlags) open(ctx context.Context, name, state string, t *transferDisplay) (openSource, error) {
	scheme, rest, isURL := strings.Cut(name, "://")
	_, err := os.Lstat(name)
	missing := errors.Is(err, fs.ErrNotExist)
	if !isURL && (!missing || !modelhub.IsURL(name)) { // a folder can be called oss or hf.co
		return f.openFolder(name, state, t)
	}
	switch scheme {
	case "s3", "oss", "gs":
		return withClose(f.openBucket(ctx, scheme, name, t))
	case "oci":
		return f.openImage(ctx, rest, t)
	}
	if azure.IsURL(name) {
		blobs := bucket.Config{Files: f.files, Options: remote.Options{Log: t.log}}
		return withClose(azure.FromURL(name, azure.Config{Config: blobs}))
	}
	if modelhub.IsURL(name) {
		return withClose(modelhub.FromURL(name, modelhub.Config{Files: f.files, Options: remote.Options{Log: t.log}}))
	}
	// The rest of the URL is not shown, because it can contain a password or a signature.
	return openSource{}, fmt.Errorf("this %s:// address is no source: use hf://owner/name, modelscope://owner/name, "+
		"s3://bucket/path, oss://bucket/path, gs://bucket/path, az://container/path or oci://registry/name:tag, "+
		"or download the model and push its folder; "+
		"for a mirror of a model hub, set HF_ENDPOINT or MODELSCOPE_ENDPOINT", scheme)
}

func (f *sourceFlags) openBucket(ctx context.Context, scheme, url string, t *transferDisplay) (*bucket.Source, error) {
	name, path, err := bucket.ParseURL(scheme, url)
	if err != nil {
		return nil, err
	}
	objects := bucket.Config{Bucket: name, Path: path, Files: f.files, Options: remote.Options{Log: t.log}}
	switch scheme {
	case "gs":
		return gcs.NewFromEnv(gcs.Config{Config: objects})
	case "s3":
		return s3.NewFromEnv(ctx, s3.Config{Config: objects, PathStyle: f.pathStyle})
	}
	return oss.NewFromEnv(oss.Config{ //nolint:contextcheck // the SDK asks for credentials without one
		Config: objects, Endpoint: f.endpoint, Region: f.region, Insecure: f.insecure, CNAME: f.cname,
	})
}

// likeHubModel matches a path that may be meant as OWNER/NAME.
var likeHubModel = regexp.MustCompile(`^\w[\w.-]*/\w[\w.-]*$`)

func (f *sourceFlags) openFolder(name, state string, t *transferDisplay) (openSource, error) {
	dir, err := folder.Open(name, folder.Config{Files: f.files, StateDir: filepath.Join(state, "checksums"), Log: t.log})
	if errors.Is(err, fs.ErrNotExist) && likeHubModel.MatchString(name) {
		err = fmt.Errorf("%w: for a model on a model hub, write hf://%s or modelscope://%[2]s", err, name)
	}
	return openSource{files: dir, close: func() {}}, err
}

// withClose returns an openSource that closes the connections of s.
func withClose[S interface {
	publish.Source
	Close()
}](s S, err error) (openSource, error) {
	if err != nil {
		return openSource{}, err
	}
	return openSource{files: s, close: s.Close}, nil
}

// openImage opens an image. If Pods cannot mount it, the result has its files instead.
func (f *sourceFlags) openImage(ctx context.Context, reference string, t *transferDisplay) (openSource, error) {
	if len(f.files.Include)+len(f.files.Exclude) > 0 || f.files.OneCopy || f.files.Quantization != "" {
		return openSource{}, errors.New("--weights, --quantization, --include and --exclude do not work for an image: remove them")
	}
	repo, closeImage, err := new(registryFlags).openImage(ctx, reference, t)
	if err != nil {
		return openSource{}, err
	}
	files, err := publish.OpenImageSourceByRules(ctx, repo, repo.Reference.Reference, f.files.Rules)
	switch {
	case err != nil:
		closeImage()
		return openSource{}, err
	case files == nil:
		return openSource{image: repo, close: closeImage}, nil
	}
	return openSource{files: files, close: func() {
		files.Close()
		closeImage()
	}}, nil
}
