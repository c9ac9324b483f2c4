package firstobject

import (
	"cmp"
	"errors"
	"os"
	"strings"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/source/bucket"
)

// Store has the flags of shoal push that say where a bucket is.
type Store struct {
	OSSRegion, OSSEndpoint string
	OSSCNAME, S3PathStyle  bool
}

// IsInStore reports whether a source is in a bucket or a registry, which the cluster could read by itself.
func IsInStore(name string) bool {
	scheme, rest, _ := strings.Cut(name, "://")
	host, _, _ := strings.Cut(rest, "/")
	switch modeluse.Kind(scheme) {
	case modeluse.S3, modeluse.OSS, modeluse.GCS, modeluse.Azure, modeluse.Image:
		return true
	}
	return scheme == "https" && strings.HasSuffix(host, ".blob.core.windows.net")
}

// storeSource returns a source for which IsInStore is true. As for a model hub, the variables with which this machine
// would find it are written into the object, but no login is.
func storeSource(name string, opts Options) (v1alpha1.ModelSource, error) {
	m, err := locate(name, opts.Store)
	if err != nil {
		return v1alpha1.ModelSource{}, err
	}
	m.Secret, m.Include, m.Exclude, m.Quantization = opts.Secret, opts.Files.Include, opts.Files.Exclude, opts.Files.Quantization
	if opts.Files.OneCopy {
		m.Weights = modeluse.OneCopy
	}
	s := m.Spec("", "").ModelSource
	s.AllowIncomplete = opts.AllowIncomplete
	switch m.Kind {
	case modeluse.OSS:
		s.OSS.CNAME = opts.Store.OSSCNAME
	case modeluse.S3:
		s.S3.PathStyle = opts.Store.S3PathStyle
	}
	return s, nil
}

func locate(name string, flags Store) (modeluse.Model, error) {
	scheme, _, _ := strings.Cut(name, "://")
	m := modeluse.Model{Kind: modeluse.Kind(scheme)}
	switch m.Kind {
	case modeluse.S3:
		m.Region = cmp.Or(os.Getenv("AWS_REGION"), os.Getenv("AWS_DEFAULT_REGION"))
		m.Endpoint = modeluse.CleanEndpoint(cmp.Or(os.Getenv("AWS_ENDPOINT_URL_S3"), os.Getenv("AWS_ENDPOINT_URL")))
	case modeluse.OSS:
		if m.Region, m.Endpoint = flags.OSSRegion, modeluse.CleanEndpoint(flags.OSSEndpoint); m.Region == "" {
			return m, errors.New("the cluster has to know the bucket's region: give --oss-region")
		}
	case modeluse.GCS:
	case modeluse.Azure:
		account := os.Getenv("AZURE_STORAGE_ACCOUNT")
		if account == "" {
			return m, errors.New("the cluster has to know the storage account: write https://ACCOUNT.blob.core.windows.net/CONTAINER/PATH")
		}
		return parseOne(name + " account=" + account)
	default:
		return parseOne(name)
	}
	inBucket, path, err := bucket.ParseURL(scheme, name) // unlike the annotation, it takes spaces
	m.Name = strings.TrimRight(inBucket+"/"+path, "/")
	return m, err
}

func parseOne(entry string) (modeluse.Model, error) {
	models, err := modeluse.Parse(entry)
	switch {
	case err != nil:
		return modeluse.Model{}, errors.Unwrap(err) // without the advice for annotations
	case len(models) != 1:
		return modeluse.Model{}, errors.New("the address has a space or a comma: write a ModelDistribution for it")
	}
	return models[0], nil
}
