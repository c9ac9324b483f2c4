package modeluse

import (
	"errors"
	"fmt"
	"maps"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/shoal-project/shoal/internal/source/modelhub"
	"github.com/shoal-project/shoal/internal/text/userinput"
)

// Limits of an annotation.
const maxBytes, maxModels = 8 << 10, 16

const form = `Write a source and then its options, such as "hf://Qwen/Qwen3-8B" or ` +
	`"hf://OWNER/NAME@REVISION secret=NAME weights=one"`

// Parse returns the models of an annotation, each in one spelling. An empty text names none.
func Parse(text string) ([]Model, error) {
	models, err := parse(text)
	if err != nil {
		return nil, fmt.Errorf("the annotation %s: %w. %s", Annotation, err, form)
	}
	return models, nil
}

func parse(text string) (models []Model, err error) {
	if len(text) > maxBytes {
		return nil, fmt.Errorf("it has more than %d bytes", maxBytes)
	}
	for i, words := range entries(text) {
		m, err := parseEntry(words)
		if err != nil {
			return nil, fmt.Errorf("model %d: %w", i+1, err)
		}
		if models = append(models, m); len(models) > maxModels {
			return nil, fmt.Errorf("it names more than %d models", maxModels)
		}
	}
	return models, nil
}

var (
	comment      = regexp.MustCompile(`(^|\s)#[^\r\n]*`)
	spacedEquals = regexp.MustCompile(`[ \t]*=[ \t]*`)
	listGoesOn   = regexp.MustCompile(`^(include|exclude|container)=`)
	option       = regexp.MustCompile(`^[A-Za-z_-]+=`)
)

// entries returns the words of each entry: a source, and then OPTION=VALUE. "include=a, b" gives two such words.
// The text may look like a list of YAML or JSON.
func entries(text string) (all [][]string) {
	text = strings.TrimSpace(comment.ReplaceAllString(userinput.Text(text), " "))
	if strings.HasPrefix(text, "[") && strings.HasSuffix(text, "]") {
		text = text[1 : len(text)-1]
	}
	list := "" // the option that a comma continues
	for part := range strings.SplitSeq(spacedEquals.ReplaceAllString(text, "="), ",") {
		for i, word := range strings.FieldsFunc(part, unicode.IsSpace) {
			if word = strings.Trim(word, quotes); word == "" || word == "-" {
				continue
			}
			if i == 0 && !option.MatchString(word) && !isSource(word) {
				word = list + word
			}
			if len(all) == 0 || !option.MatchString(word) {
				all = append(all, nil)
			}
			all[len(all)-1], list = append(all[len(all)-1], word), listGoesOn.FindString(word)
		}
	}
	return all
}

const quotes = `"'`

func isSource(word string) bool {
	_, onHub, _ := modelhub.ParseURL(word)
	return onHub || strings.Contains(word, "://")
}

func parseEntry(words []string) (Model, error) {
	m, err := parseSource(words[0])
	if err != nil {
		return m, err
	}
	for _, word := range words[1:] {
		name, value, _ := strings.Cut(word, "=")
		if err := m.setOption(name, strings.Trim(value, quotes)); err != nil {
			return m, err
		}
	}
	if m.Revision == defaultBranch[m.Kind] {
		m.Revision = ""
	}
	m.Endpoint, m.Quantization = CleanEndpoint(m.Endpoint), strings.ToUpper(m.Quantization)
	m.Weights = strings.ToLower(m.Weights)
	if m.Path != "" && !dotFolder.MatchString(m.Path) {
		m.Path = path.Clean(m.Path)
	}
	if m.Subfolder != "" && !dotFolder.MatchString(m.Subfolder) {
		m.Subfolder = strings.TrimPrefix(path.Clean("/"+m.Subfolder), "/")
	}
	for _, list := range []*[]string{&m.Include, &m.Exclude, &m.Containers} {
		slices.Sort(*list)
		*list = slices.Compact(*list)
	}
	return m, m.check()
}

// CleanEndpoint returns an endpoint in the spelling of Parse.
func CleanEndpoint(endpoint string) string {
	if endpoint != "" && !strings.Contains(endpoint, "://") {
		endpoint = "https://" + endpoint
	}
	return strings.TrimRight(endpoint, "/")
}

// parseSource does not repeat a word that it cannot read: it may have a password or a signature.
func parseSource(word string) (Model, error) {
	scheme, rest, hasScheme := strings.Cut(word, "://")
	if scheme = strings.ToLower(scheme); hasScheme {
		word = scheme + "://" + rest
	}
	if at, onHub, err := modelhub.ParseURL(word); onHub {
		m := Model{Kind: HuggingFace, Name: at.Model, Revision: at.Revision, Endpoint: at.Endpoint, Quantization: at.Quantization}
		if at.OnModelScope {
			m.Kind = ModelScope
		}
		if at.Part != "" {
			m.Include = []string{strings.ReplaceAll(at.Part, " ", "?")}
		}
		return m, err
	}
	host, inHost, _ := strings.Cut(rest, "/")
	account, inAzure := strings.CutSuffix(strings.ToLower(host), azureDomain)
	switch kind := Kind(scheme); {
	case strings.Contains(rest, "?") || strings.Contains(host, "@"):
		return Model{}, errors.New("the address has a login or a query: put the login into a Secret")
	case inAzure && scheme == "https":
		name, err := url.PathUnescape(inHost)
		return Model{Kind: Azure, Account: account, Name: strings.TrimRight(name, "/")}, err
	case hasScheme && slices.Contains([]Kind{OSS, S3, GCS, Azure, Image}, kind):
		return Model{Kind: kind, Name: strings.TrimRight(rest, "/")}, nil
	}
	return Model{}, errors.New("it does not begin with hf://, modelscope://, oss://, s3://, gs://, az:// or oci://")
}

// options returns the options that a kind of source takes: those with one value, and those with a list.
func (m *Model) options() (single map[string]*string, lists map[string]*[]string) {
	single = map[string]*string{"secret": &m.Secret, "env": &m.Variable, "path": &m.Path, "subfolder": &m.Subfolder}
	single[allowIncomplete] = new(string) // see setOption
	lists = map[string]*[]string{"container": &m.Containers}
	if m.Kind != Image {
		single["endpoint"], lists["include"], lists["exclude"] = &m.Endpoint, &m.Include, &m.Exclude
		single["weights"], single["quantization"] = &m.Weights, &m.Quantization
	}
	if m.Kind.IsModelHub() {
		single["online"] = new(string) // see setOption
	}
	switch m.Kind {
	case OSS, S3:
		single["region"] = &m.Region
	case Azure:
		single["account"] = &m.Account
	}
	return single, lists
}

func (m *Model) setOption(name, value string) error {
	switch single, lists := m.options(); {
	case single[name] == nil && lists[name] == nil:
		known := slices.AppendSeq(slices.Collect(maps.Keys(single)), maps.Keys(lists))
		slices.Sort(known)
		return fmt.Errorf("%s:// has no option %.40q, only %s", m.Kind, name, strings.Join(known, ", "))
	case value == "":
		return fmt.Errorf("the option %s has no value", name)
	case name == "online":
		if m.Online, m.Offline = strings.EqualFold(value, "true"), strings.EqualFold(value, "false"); !m.Online && !m.Offline {
			return errors.New("the option online is neither true nor false")
		}
	case name == allowIncomplete:
		if m.AllowIncomplete = strings.EqualFold(value, "true"); !m.AllowIncomplete && !strings.EqualFold(value, "false") {
			return fmt.Errorf("the option %s is neither true nor false", name)
		}
	case lists[name] != nil:
		*lists[name] = append(*lists[name], value)
	case *single[name] != "" && *single[name] != value:
		return fmt.Errorf("the option %s has two values", name)
	default:
		*single[name] = value
	}
	return nil
}
