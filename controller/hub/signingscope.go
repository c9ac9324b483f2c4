package hub

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/oci/signature"
	"github.com/shoal-project/shoal/internal/text/problem"
)

// Signing says which models the hub signs. Both lists are required: whoever may create a ModelDistribution could
// otherwise get anything signed.
type Signing struct {
	// Key is nil if KeyErr says why it cannot be read. The hub then works without signing.
	Key    *signature.Signer
	KeyErr error
	// Namespaces are those of the ModelDistributions: names, PREFIX* or *.
	Namespaces []string
	// Sources are patterns such as oss://bucket/prefix/* or hf://Qwen/*, which " endpoint=URL" may follow. The word
	// upload stands for all images in the built-in registry.
	Sources []string
}

const uploadSource, endpointOption = "upload", " endpoint="

var (
	namespacePattern = regexp.MustCompile(`^([a-z0-9][a-z0-9-]*\*?|\*)$`)
	// sourcePattern allows no * in a bucket, host or owner, because everybody can register another one. It allows none
	// within a revision either: v* seems to mean tags, but git also reads v-g1234abc as the commit of a pull request.
	sourcePattern = regexp.MustCompile(`^(` +
		`(hf|modelscope)://[^\s*/@]+(/[^\s@]+)?(@(\*|[^\s*]+))?|` +
		`((oss|s3|gs|oci)://[^\s*/@]+|https://[a-z0-9]+\.blob\.core\.windows\.net)(/\S*)?` +
		`)(` + endpointOption + `[^\s*@]+)?$`)
)

// Check returns an error if s is incomplete, or has a wrong pattern. s may be nil.
func (s *Signing) Check() error {
	if s == nil {
		return nil
	}
	if s.Key == nil && s.KeyErr == nil || len(s.Namespaces) == 0 || len(s.Sources) == 0 {
		return errors.New("signing needs a key, at least one namespace and at least one source")
	}
	for _, n := range s.Namespaces {
		if !namespacePattern.MatchString(n) {
			return fmt.Errorf("the signing namespace %q is wrong: give a name, PREFIX* or *", n)
		}
	}
	for i, entry := range s.Sources {
		if entry != uploadSource && !sourcePattern.MatchString(entry) { // not quoted: it may have a password
			return fmt.Errorf("signing source %d is wrong: give upload, or a pattern such as oss://BUCKET/PREFIX/* or "+
				"hf://OWNER/*, optionally with%sURL. Bucket, host, owner and parts of a revision cannot be *",
				i+1, endpointOption)
		}
	}
	return nil
}

// whyUnlisted returns why the hub may not sign md, or "" if it may.
func (s *Signing) whyUnlisted(md *v1alpha1.ModelDistribution) string {
	const lacks = "the Helm value signatures.signing.%s lacks %q"
	if !slices.ContainsFunc(s.Namespaces, func(p string) bool { return modeluse.Matches(p, md.Namespace) }) {
		return fmt.Sprintf(lacks, "namespaces", md.Namespace)
	}
	if registries.HasBuiltInSource(&md.Spec) { // the namespace can write anything there, so no pattern counts
		if slices.Contains(s.Sources, uploadSource) {
			return ""
		}
		return fmt.Sprintf(lacks, "sources", uploadSource)
	}
	switch at := addressOf(&md.Spec.ModelSource); {
	case at.Kind == "":
		return "it cannot read this kind of source itself"
	case path.Clean("/"+at.Name) != "/"+at.Name:
		return "the source's path has an empty folder name, '.' or '..'"
	case slices.ContainsFunc(s.Sources, at.isListedBy):
		return ""
	case at.official:
		return fmt.Sprintf(lacks, "sources", at.Address())
	default:
		return fmt.Sprintf(lacks, "sources", at.String())
	}
}

// checkTarget returns an error for a repository whose images the hub signs. One object could otherwise put anything there
// with the hub's login, and another one name it as its source. Listed objects are no exception: their images are
// copied before they are proven, and with all referrers. s may be nil.
func (s *Signing) checkTarget(l registries.Location) error {
	if s == nil || l.Host == builtin.Host {
		return nil
	}
	for _, entry := range s.Sources {
		pattern, _, _ := strings.Cut(entry, endpointOption)
		pattern, isImage := strings.CutPrefix(pattern, "oci://")
		host, name, _ := strings.Cut(pattern, "/")
		prefix, _, isOpen := strings.Cut(name, "*")
		covers := strings.HasPrefix(prefix, l.Repository+":") ||
			isOpen && (strings.HasPrefix(l.Repository, prefix) || strings.HasPrefix(prefix, l.Repository+"@"))
		if isImage && covers && hostKey(host) == hostKey(l.Host) {
			return problem.New("the hub writes no image to %s/%s, because it signs what is there",
				l.Host, l.Repository).Advise(problem.Helm|problem.Models,
				"name another repository, or narrow %q in the Helm value signatures.signing.sources", entry)
		}
	}
	return nil
}

// hostKey is the same for the known spellings of a registry's host.
func hostKey(host string) string {
	return registries.Location{Host: usualPort.ReplaceAllString(strings.ToLower(host), "")}.ImageKey()
}

var usualPort = regexp.MustCompile(`\.?(:0*(443|80))?$`)

// sourceAddress is everything that decides whose files a source has.
type sourceAddress struct {
	modeluse.Model
	// official means that the service itself answers, so that the name has its usual owner.
	official bool
}

func (at sourceAddress) isListedBy(entry string) bool {
	pattern, endpoint, hasEndpoint := strings.Cut(entry, endpointOption)
	if at.Kind.IsModelHub() && !strings.Contains(pattern, "@") {
		// Everybody can add a revision to a model, by opening a pull request.
		pattern += "@" + modeluse.Model{Kind: at.Kind}.RevisionOrDefault()
	}
	if hasEndpoint {
		return at.Endpoint == modeluse.CleanEndpoint(endpoint) && at.MatchedBy(pattern)
	}
	return at.official && at.MatchedBy(pattern)
}

var (
	// These match the public regions. Other clouds of the same vendor, such as us-gov-west-1, have their own bucket names.
	officialOSS = regexp.MustCompile(`^https://oss-[a-z]{2}-[a-z]+(-\d+)?(-internal)?\.aliyuncs\.com$`)
	officialS3  = regexp.MustCompile(`^https://s3\.[a-z]{2}-[a-z]+-\d+\.amazonaws\.com$`)
)

// addressOf returns the zero value for a volume. Its cases have the order in which a packing chooses the source.
func addressOf(s *v1alpha1.ModelSource) (at sourceAddress) {
	set := func(kind modeluse.Kind, name string, folder v1alpha1.Path, endpoint v1alpha1.Endpoint, usual string) {
		at.Kind, at.Name = kind, strings.TrimSuffix(name+"/"+strings.Trim(string(folder), "/"), "/")
		at.Endpoint = modeluse.CleanEndpoint(cmp.Or(string(endpoint), usual))
		at.official = at.Endpoint == "https://"+usual
	}
	switch {
	case s.Image != nil:
		return imageAddress(s.Image)
	case s.OSS != nil:
		set(modeluse.OSS, string(s.OSS.Bucket), s.OSS.Path, s.OSS.Endpoint, "oss-"+string(s.OSS.Region)+".aliyuncs.com")
		at.official = officialOSS.MatchString(at.Endpoint) && !s.OSS.CNAME
	case s.S3 != nil:
		usual := "s3." + string(s.S3.Region) + ".amazonaws.com"
		if strings.HasPrefix(usual, "s3.cn-") {
			usual += ".cn"
		}
		set(modeluse.S3, string(s.S3.Bucket), s.S3.Path, s.S3.Endpoint, usual)
		at.official = officialS3.MatchString(at.Endpoint)
	case s.GCS != nil:
		set(modeluse.GCS, s.GCS.Bucket, s.GCS.Path, s.GCS.Endpoint, "storage.googleapis.com")
	case s.AzureBlob != nil:
		b := s.AzureBlob
		set(modeluse.Azure, b.Container, b.Path, b.Endpoint, b.Account+".blob.core.windows.net")
		at.Account = b.Account
	case s.HuggingFace != nil:
		set(modeluse.HuggingFace, string(s.HuggingFace.Model), "", s.HuggingFace.Endpoint, "huggingface.co")
		at.Revision = string(s.HuggingFace.Revision)
	case s.ModelScope != nil:
		set(modeluse.ModelScope, string(s.ModelScope.Model), "", s.ModelScope.Endpoint, "modelscope.cn")
		at.Revision = string(s.ModelScope.Revision)
	}
	return at
}

func imageAddress(s *v1alpha1.ImageSource) (at sourceAddress) {
	l, tagOrDigest, err := registries.ImageLocation(s)
	if err != nil {
		return at
	}
	at.Kind, at.Name, at.Endpoint, at.official = modeluse.Image, s.Reference, "https://"+l.Host, !s.Insecure
	if strings.Contains(s.Reference, "@") { // a tag before the digest has no effect, so it must not match
		at.Name = l.Host + "/" + l.Repository + "@" + tagOrDigest
	}
	if s.Insecure {
		at.Endpoint = "http://" + l.Host
	}
	return at
}
