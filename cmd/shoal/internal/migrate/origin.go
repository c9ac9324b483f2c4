package migrate

import (
	"cmp"
	"errors"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/source/modelhub"
)

// originKind is a kind of source, by the scheme that shoal push has for it.
type originKind string

const (
	huggingFace originKind = "hf"
	modelScope  originKind = "modelscope"
	oss         originKind = "oss"
	s3          originKind = "s3"
	claim       originKind = "pvc"
)

// origin is the source of a model, as far as the workload tells. Its texts can contain unknown.
type origin struct {
	kind originKind
	// name is that of the model on a hub, of the bucket, or of the claim.
	name                             string
	path, revision, endpoint, region string
	secret                           string
	// include and exclude are patterns in which * also matches a slash.
	include, exclude []string
}

func (o origin) isHub() bool { return o.kind == huggingFace || o.kind == modelScope }

func hubOrigin(onModelScope bool, name, revision string, vars variables) origin {
	if onModelScope {
		return origin{kind: modelScope, name: name, revision: revision, endpoint: vars.first("MODELSCOPE_ENDPOINT", "MODELSCOPE_DOMAIN")}
	}
	return origin{kind: huggingFace, name: name, revision: revision, endpoint: vars["HF_ENDPOINT"]}
}

// parseOrigin reads hf://NAME[@REVISION], modelscope://NAME[@REVISION], oss://BUCKET/PATH and s3://BUCKET/PATH.
func parseOrigin(text string, vars variables) (origin, error) {
	scheme, rest, _ := strings.Cut(text, "://")
	bucket, folder, _ := strings.Cut(rest, "/")
	o := origin{kind: originKind(scheme), name: bucket, path: strings.Trim(folder, "/")}
	switch o.kind {
	case huggingFace, modelScope:
		name, revision, _ := strings.Cut(strings.Replace(rest, ":", "@", 1), "@") // KServe has a colon
		return hubOrigin(o.kind == modelScope, name, revision, vars), nil
	case oss:
		o.endpoint, o.region = vars["OSS_ENDPOINT"], vars["OSS_REGION"]
	case s3:
		o.endpoint = vars.first("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "RUNAI_STREAMER_S3_ENDPOINT")
		o.region = vars.first("AWS_REGION", "AWS_DEFAULT_REGION")
	default:
		return o, errors.New("the address does not begin with hf://, modelscope://, oss:// or s3://")
	}
	return o, nil
}

// hubPath matches the path of a model or of a file on a hub.
var hubPath = regexp.MustCompile(`^/(?:models/)?([^/]+/[^/]+?)(?:\.git|/|/resolve/([^/]+)/(.+))?$`)

// parseHubURL reads the web address of a model, or of a file in it. It drops credentials and the query.
func parseHubURL(text string, vars variables) (o origin, file string, err error) {
	if scheme, rest, _ := strings.Cut(text, "://"); strings.Contains(strings.SplitN(rest, "/", 2)[0], "@") {
		text = scheme + "://" + rest[strings.Index(rest, "@")+1:]
	}
	u, err := url.Parse(text)
	if err != nil || strings.Contains(text, unknown) {
		return o, "", cmp.Or(needKnown("an address", text), errors.New("an address is not valid"))
	}
	found, site := hubPath.FindStringSubmatch(u.Path), u.Scheme+"://"+u.Host
	if found == nil || strings.HasPrefix(u.Path, "/datasets/") {
		return o, "", errors.New("an address is not that of a model on Hugging Face or ModelScope")
	}
	o = origin{kind: huggingFace, name: found[1], revision: found[2]}
	switch host := strings.TrimPrefix(u.Host, "www."); {
	case host == "huggingface.co" || host == "hf.co":
	case host == "modelscope.cn":
		o.kind = modelScope
	case host == "modelscope.ai":
		o.kind, o.endpoint = modelScope, site
	case found[3] != "" || host == "hf-mirror.com" || site == strings.TrimSuffix(vars["HF_ENDPOINT"], "/"):
		o.endpoint = site
	default:
		return o, "", errors.New("an address is not that of a model on Hugging Face or ModelScope")
	}
	return o, found[3], nil
}

// secretKeys are the keys under which Shoal finds the first credential of a bucket, in lower case.
var secretKeys = map[originKind][]string{
	oss: {"akid", "accesskeyid", "fs.oss.accesskeyid", "oss_access_key_id"},
	s3:  {"aws_access_key_id"},
}

var (
	tokenVariable = regexp.MustCompile(`^(HF_TOKEN|HUGGING_?FACE_(HUB_)?TOKEN|MODELSCOPE_(API_)?TOKEN)$`)
	keyVariable   = regexp.MustCompile(`(?i)ACCESS_?KEY|AK_?ID`)
)

// findSecret returns the Secret with which a container reads a source, if Shoal can use the same one.
func (m *migration) findSecret(c *corev1.Container, o origin) string {
	if m.Object.Secret != "" {
		return m.Object.Secret
	}
	hasCredentials := slices.ContainsFunc(c.EnvFrom, func(from corev1.EnvFromSource) bool { return from.SecretRef != nil })
	for _, e := range c.Env {
		isCredential := o.isHub() && tokenVariable.MatchString(e.Name) || !o.isHub() && keyVariable.MatchString(e.Name)
		if hasCredentials = hasCredentials || isCredential; e.ValueFrom == nil || e.ValueFrom.SecretKeyRef == nil {
			continue
		}
		ref := e.ValueFrom.SecretKeyRef
		if o.isLoginKey(ref.Key, isCredential) {
			return ref.Name
		}
	}
	if hasCredentials {
		m.noteOtherCredentials("the container "+c.Name, o)
	} else if o.kind == s3 || o.kind == oss {
		m.noteRole(o)
	}
	return ""
}

// isLoginKey reports whether Shoal finds a login under the key of a Secret. isCredential says
// whether the container puts that key into a variable for logins.
func (o origin) isLoginKey(key string, isCredential bool) bool {
	switch o.kind {
	case huggingFace:
		return isCredential && slices.Contains(modelhub.HuggingFaceSecretKeys(), key)
	case modelScope:
		return isCredential && slices.Contains(modelhub.ModelScopeSecretKeys(), key)
	}
	return slices.Contains(secretKeys[o.kind], strings.ToLower(key))
}

// noteRole is for a Pod that reads a bucket without credentials. A manifest need not show its role:
// the cloud can bind one to any ServiceAccount, or to the node.
func (m *migration) noteRole(o origin) {
	account := cmp.Or(m.pod.ServiceAccountName, m.pod.DeprecatedServiceAccount, "default")
	m.note("a cloud role of the ServiceAccount %s or of the node does not carry over, because Shoal's hub reads the bucket: "+
		"unless that is public, give --secret with a Secret of this namespace that has the %s, "+
		"or give the hub a role and add this namespace to the chart's value hub.roles.namespaces", account, o.describeKeys())
}

func (o origin) describeKeys() string {
	return map[originKind]string{
		oss: "keys akId and akSecret", s3: "keys AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
		huggingFace: "key token or HF_TOKEN", modelScope: "key token or MODELSCOPE_API_TOKEN",
	}[o.kind]
}

func (m *migration) noteOtherCredentials(holder string, o origin) {
	m.note("%s has credentials that Shoal cannot take over: unless the model is public or the hub's role can read it, "+
		"give --secret with a Secret of this namespace that has the %s", holder, o.describeKeys())
}

// The rules of the API's fields. The output must not fail at the API server.
var (
	validHubName  = regexp.MustCompile(`^(\w[\w.-]{0,94}/)?\w[\w.-]{0,94}$`).MatchString
	validBucket   = regexp.MustCompile(`^[a-z0-9][a-z0-9.-]{1,61}[a-z0-9]$`).MatchString
	validRegion   = regexp.MustCompile(`^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$`).MatchString
	validRevision = regexp.MustCompile(`^(\w([\w./-]{0,126}\w)?)?$`).MatchString
	validEndpoint = regexp.MustCompile(`^((https?://)?[A-Za-z0-9][A-Za-z0-9.-]{0,150}(:\d{1,5})?(/[\w.~/-]{0,80})?)?$`).MatchString
	invalidPath   = regexp.MustCompile(`://|(^|/)\.\.?(/|$)|[[:cntrl:]]|^.{513}`).MatchString
	invalidGlob   = regexp.MustCompile(`^/|^$|(^|/)\.\.?(/|$)|[][{}\\[:cntrl:]]|^.{255}`).MatchString
	ossRegion     = regexp.MustCompile(`(?:^|[/.])oss-([a-z]+-[a-z0-9-]+?)(?:-internal)?\.aliyuncs\.com`)
)

// source returns the origin as a field of a ModelDistribution.
func (o origin) source() (s v1alpha1.ModelSource, err error) {
	// A given region wins, because endpoints of the Finance Cloud are not named after theirs.
	lacksRegion := o.region == "" || strings.Contains(o.region, unknown)
	if found := ossRegion.FindStringSubmatch(o.endpoint); found != nil && o.kind == oss && lacksRegion {
		o.region = found[1]
	}
	if o.kind == s3 && lacksRegion {
		o.region = "us-east-1" // the store names the right one
	}
	if err := o.check(); err != nil {
		return s, err
	}
	s.Include, s.Exclude = globs(o.include), globs(o.exclude)
	endpoint, secret, folder := v1alpha1.Endpoint(o.endpoint), v1alpha1.SecretName(o.secret), v1alpha1.Path(o.path)
	hub := v1alpha1.HuggingFaceSource{Model: v1alpha1.ModelHubName(o.name), Revision: v1alpha1.Revision(o.revision), Endpoint: endpoint, Secret: secret}
	region, bucket := v1alpha1.Region(o.region), v1alpha1.Bucket(o.name)
	switch o.kind {
	case huggingFace:
		s.HuggingFace = &hub
	case modelScope:
		s.ModelScope = new(v1alpha1.ModelScopeSource(hub))
	case oss:
		s.OSS = &v1alpha1.OSSSource{Region: region, Bucket: bucket, Endpoint: endpoint, Path: folder, Secret: secret}
	case s3:
		s.S3 = &v1alpha1.S3Source{Region: region, Bucket: bucket, Endpoint: endpoint, Path: folder, Secret: secret}
	case claim:
		s.PVC = &v1alpha1.PVCSource{ClaimName: o.name, Path: folder}
	}
	return s, nil
}

func (o origin) check() error {
	isBucket := o.kind == oss || o.kind == s3
	patterns := slices.Concat(o.include, o.exclude)
	switch err := needKnown("its source", o.name+o.path+o.revision+o.endpoint+o.region+strings.Join(patterns, "")); {
	case err != nil:
		return err
	case o.isHub() && !validHubName(o.name):
		return errors.New("the name of its model is not OWNER/NAME")
	case isBucket && !validBucket(o.name):
		return errors.New("the name of its bucket is not valid")
	case !validEndpoint(o.endpoint):
		return errors.New("the endpoint of its source is not a host or a plain URL")
	case isBucket && !validRegion(o.region):
		return errors.New("the region of its bucket is not known without --source-endpoint")
	case !validRevision(o.revision) || strings.Contains(o.revision, "..") || invalidPath(o.path):
		return errors.New("the revision or the folder of its model is not valid")
	case slices.ContainsFunc(patterns, invalidGlob) || max(len(o.include), len(o.exclude)) > 32:
		return errors.New("a ModelDistribution cannot have its patterns: at most 32, with only * and ?")
	}
	return nil
}

func globs(patterns []string) (all []v1alpha1.Glob) {
	for _, pattern := range patterns {
		if strings.HasSuffix(pattern, "/*") {
			pattern += "*"
		}
		all = append(all, v1alpha1.Glob(pattern))
	}
	return all
}

// isVersion matches folders such as v1 or latest, which do not name a model.
var isVersion = regexp.MustCompile(`^(v?[0-9.]+|latest|main|master)$`).MatchString

// modelName suggests a name for the model.
func (o origin) modelName() string {
	folder := o.path
	if isVersion(path.Base(folder)) {
		folder = strings.TrimSuffix(path.Dir(folder), ".")
	}
	return path.Base(cmp.Or(folder, o.name))
}
