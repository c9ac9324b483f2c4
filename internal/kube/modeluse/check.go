package modeluse

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"

	"github.com/shoal-project/shoal/internal/source/modelhub/clientcache"
)

// These rules are at least as strict as those of the API's fields, so a mistake shows before there is a
// ModelDistribution. TestByName in test/controlplane compares them.

// rule is what a value has to look like.
type rule struct {
	what    string
	longest int
	pattern *regexp.Regexp
	advice  string
}

const (
	dnsLabel = `[a-z0-9]([-a-z0-9]*[a-z0-9])?`
	hostPort = `([A-Za-z0-9]([A-Za-z0-9.-]*[A-Za-z0-9])?|\[[0-9A-Fa-f:]+\])(:[0-9]{1,5})?`
	imageTag = `:\w[\w.-]{0,127}`
	// notInWord cannot be in a word of the annotation, or would be invisible there.
	notInWord = `\pC\pZ,"'`
)

func whole(pattern string) *regexp.Regexp { return regexp.MustCompile(`^(` + pattern + `)$`) }

var (
	revisionRule  = rule{"revision", 128, whole(`\w([./]?[\w-])*[./]?\w|\w`), "give a branch, tag or commit"}
	bucketRule    = rule{"bucket", 63, whole(`[a-z0-9][a-z0-9.-]+[a-z0-9]`), "use lower-case letters, digits, '-' and '.'"}
	gcsBucketRule = rule{"bucket", 222, whole(`[a-z0-9][a-z0-9._-]+[a-z0-9]`), "use lower-case letters, digits, '-', '_' and '.'"}
	blobsRule     = rule{"container", 63, whole(`[a-z0-9](-?[a-z0-9]){2,}|[a-z0-9]-[a-z0-9]`), "use lower-case letters, digits and '-'"}
	accountRule   = rule{"account", 24, whole(`[a-z0-9]{3,}`), "give the storage account as account=NAME"}
	pathRule      = rule{"path", 512, whole(`[^][?%/` + notInWord + `][^][?%` + notInWord + `]*`), "write a ModelDistribution for it"}
	regionRule    = rule{"region", 63, whole(dnsLabel), "give one such as region=cn-hangzhou"}
	secretRule    = rule{"secret", 253, whole(dnsLabel + `(\.` + dnsLabel + `)*`), "give the name of a Secret in the Pod's namespace"}
	endpointRule  = rule{"endpoint", 255, whole(`https?://` + hostPort + `(/[\w.~/-]*)?`), "give an address without login or query"}
	variableRule  = rule{"variable", 128, whole(`[A-Za-z_]\w*`), "use letters, digits and '_'"}
	containerRule = rule{"container", 63, whole(dnsLabel), "give the name of one of the Pod's containers"}
	folderRule    = rule{"option path", 512, whole(`(/[\pL\pN_.@+-]+)+`), "give an absolute folder such as /mnt/models"}
	subfolderRule = rule{"subfolder", 512, whole(`[\pL\pN_.@+-]+(/[\pL\pN_.@+-]+)*`), "give a folder of the model, such as split_files/vae"}
	weightsRule   = rule{"option weights", 64, whole(OneCopy + `|` + AllCopies), "write weights=one or weights=all"}
	quantRule     = rule{"quantization", 64, whole(`[A-Z0-9]([A-Z0-9_.-]*[A-Z0-9])?`), "give one such as Q4_K_M"}
	patternRule   = rule{
		"pattern", 256, whole(`[^][{}\\=/#\-` + notInWord + `][^][{}\\=` + notInWord + `]*`),
		"give one such as *.safetensors or original/, with ? for a space or another special character",
	}
	imageRule = rule{
		"image", 512, whole(hostPort + `(/[a-z0-9]+(([.]|_|__|-+)[a-z0-9]+)*)+(` + imageTag + `|(` + imageTag + `)?@sha256:[0-9a-f]{64})`),
		"give HOST/REPOSITORY:TAG or HOST/REPOSITORY@DIGEST",
	}
	dotFolder = regexp.MustCompile(`(^|/)\.\.?(/|$)`)
	// reservedFolder matches where the runtime or Shoal mount something, or what a program needs to start.
	reservedFolder = whole(`/(proc|sys|dev|shoal)(/.*)?|/(etc|bin|lib|lib64|usr|run|var|var/run)`)
)

// check returns an error unless all values meet the rule.
func (r rule) check(values ...string) error {
	for _, v := range values {
		switch isSecret := r == secretRule || r == endpointRule; { // a wrong one may be a token, or contain a password
		case v == "":
			return fmt.Errorf("the %s is missing: %s", r.what, r.advice)
		case len(v) > r.longest:
			return fmt.Errorf("the %s has more than %d bytes", r.what, r.longest)
		case dotFolder.MatchString(v):
			return fmt.Errorf("the %s has a folder '.' or '..'", r.what)
		case r.pattern.MatchString(v) && utf8.ValidString(v) && (isSecret || !strings.Contains(v, "://")):
		case isSecret:
			return fmt.Errorf("the %s is wrong: %s", r.what, r.advice)
		default:
			return fmt.Errorf("the %s %.100q is wrong: %s", r.what, v, r.advice)
		}
	}
	return nil
}

func (r rule) checkOptional(value string) error {
	if value == "" {
		return nil
	}
	return r.check(value)
}

const maxPatterns = 32

func (m Model) check() error {
	if strings.HasSuffix(m.Name, "=") { // it would take the next word for its value
		return errors.New("the source ends with '='")
	}
	if max(len(m.Include), len(m.Exclude)) > maxPatterns {
		return fmt.Errorf("an option has more than %d patterns", maxPatterns)
	}
	if reservedFolder.MatchString(m.Path) {
		return fmt.Errorf("the path %.100q is reserved: give another folder, such as /mnt/models", m.Path)
	}
	if m.Subfolder != "" && m.Path == "" {
		return errors.New("the option subfolder needs a place: add path=FOLDER")
	}
	if strings.Contains(m.Subfolder, "..") {
		return errors.New("the subfolder has '..': give a folder of the model, such as split_files/vae")
	}
	return cmp.Or(
		m.checkName(), revisionRule.checkOptional(m.Revision), regionRule.checkOptional(m.Region),
		endpointRule.checkOptional(m.Endpoint), secretRule.checkOptional(m.Secret), variableRule.checkOptional(m.Variable),
		weightsRule.checkOptional(m.Weights), quantRule.checkOptional(m.Quantization), folderRule.checkOptional(m.Path),
		subfolderRule.checkOptional(m.Subfolder), patternRule.check(m.Include...), patternRule.check(m.Exclude...), containerRule.check(m.Containers...),
	)
}

func (m Model) checkName() error {
	const longest = 192
	bucket, path, hasSlash := strings.Cut(m.Name, "/")
	switch m.Kind {
	case Image:
		return imageRule.check(m.Name)
	case OSS:
		return cmp.Or(bucketRule.check(bucket), pathRule.checkOptional(path), regionRule.check(m.Region))
	case S3:
		return cmp.Or(bucketRule.check(bucket), pathRule.checkOptional(path))
	case GCS:
		return cmp.Or(gcsBucketRule.check(bucket), pathRule.checkOptional(path))
	case Azure:
		return cmp.Or(blobsRule.check(bucket), pathRule.checkOptional(path), accountRule.check(m.Account))
	}
	switch {
	case strings.ContainsAny(m.Name, ":?"):
		return errors.New("the name has ':' or '?': write OWNER/NAME@REVISION, or OWNER/NAME:QUANTIZATION for a GGUF file")
	case !clientcache.ValidName(m.Name) || len(m.Name) > longest || m.Kind == ModelScope && !hasSlash:
		return fmt.Errorf("%.100q is not OWNER/NAME", m.Name)
	}
	return nil
}
