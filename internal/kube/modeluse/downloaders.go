package modeluse

import (
	"cmp"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
)

// Parts of the patterns below.
const (
	repository = `\w[\w.-]*/[\w.-]+`
	otherTypes = `datasets|spaces|kernels|buckets`
	quote      = `\\?["']?`
	// options matches those before a repository: the few without a value, and all others with one.
	options = `(?:(?:-q|--quiet|--json|--force(?:-download)?|--resume-download|--dry-run|--[\w-]+[ =]+\S+) +)*`
)

var (
	ollama       = regexp.MustCompile(`(^|/)ollama([:@]|$)|\bollama +(serve|run)\b`)
	ollamaPull   = regexp.MustCompile(`\bollama +pull\b`)
	ollamaCreate = regexp.MustCompile(`\bollama +create\b`)

	// clientCall matches a download with Hugging Face's client, and the repository if it can tell that.
	clientCall = regexp.MustCompile(`\b(?:(?:hf|huggingface-cli) +download +` + options + `|` +
		`(?:snapshot|hf_hub)_download\(\s*(?:(?:repo|model)_id *= *)?)` + quote +
		`(?:hf://(?:models/)?)?((?:(?:` + otherTypes + `)/)?` + repository + `)?`)
	otherType = regexp.MustCompile(`^(` + otherTypes + `)/.*/`)
	// modelScopeCommand is the same for the commands of ModelScope.
	modelScopeCommand = regexp.MustCompile(`\b(?:ms|modelscope) +download +` + options + `?` +
		`(?:(?:--model[ =]+)?` + quote + `(` + repository + `)|$|[;&|$"'])`)
	modelScopeImport = regexp.MustCompile(`\b(from|import) +modelscope`)
	// libraryCall and engineOption match a repository that a library or an engine loads. A longer path is none.
	libraryCall = regexp.MustCompile(`\b(?:from_pretrained|SentenceTransformer|CrossEncoder)\(\s*\\?["'](` +
		repository + `)\\?["']`)
	engineOption = regexp.MustCompile(`(?:\bvllm +serve +|--(?:(?:speculative[-_](?:draft[-_])?)?model|tokenizer)(?:[-_]path)?[ =]+|` +
		`--speculative[-_]config[ =][^}]*?"model\\?" *: *)` + quote +
		`(` + repository + `)(?:$|[\s\\"':])`)
	// localPath matches the relative paths that look like the name of a repository.
	localPath = regexp.MustCompile(`^(models?|outputs?|checkpoints?|data|weights)/|\.gguf$`)
	// hubCommand matches the other commands of Hugging Face that always send requests.
	hubCommand = regexp.MustCompile(`\b(?:hf|huggingface-cli) +(?:cp|sync|upload|buckets|models|cache +verify)\b`)
	// kernelsOfHub matches the options with which transformers fetches kernels.
	kernelsOfHub = regexp.MustCompile(`\bkernels-community/|\buse_kernels *= *True\b`)

	ownFolder = regexp.MustCompile(`--(local|cache)[-_]dir\b|\b(local|cache)_dir *=`)
	login     = regexp.MustCompile(`\b(hf +auth|huggingface-cli) +login\b`)
	// stackDownloader matches the images and programs with which serving stacks fill a folder.
	stackDownloader = regexp.MustCompile(`lmstack-sidecar|aibrix[/_]runtime|aibrix_download|` +
		`kubeai-model-loader|storage-initializer`)
	// downloadDir matches the option with which vLLM and SGLang use another cache.
	downloadDir = regexp.MustCompile(`--download[-_]dir[ =]+["']?(/[\w./-]*)`)
)

// checkOwnStore warns about Ollama, which reads neither the cache of a hub's client nor a folder.
func (p *program) checkOwnStore() (warned bool) {
	if len(p.models) == 0 {
		return false
	}
	m := p.models[0]
	runs := ollama.MatchString(p.Image) || ollama.MatchString(p.line)
	mayImport := ollamaCreate.MatchString(p.line) || m.Path != "" || slices.ContainsFunc(p.models, p.namesFolder)
	ignoresModels := runs && !mayImport
	if !ignoresModels && !ollamaPull.MatchString(p.line) {
		return false
	}
	p.warn("runs Ollama, which downloads its own copy instead of using %s: "+
		"import the files in $%s with ollama create, or remove the annotation", m.Address(), m.Variable)
	return true
}

// fillsFolder reports whether the program downloads from a model hub to another place than its cache.
func (p *program) fillsFolder() bool {
	callsClient := clientCall.MatchString(p.line) || modelScopeCommand.MatchString(p.line)
	if callsClient && ownFolder.MatchString(p.line) {
		return true
	}
	return stackDownloader.MatchString(p.Image + " " + p.line)
}

// need is something that a program does, and that fails while it is offline.
type need struct {
	// action completes "so that it can". It is "" if the program seems to need nothing.
	action string
	// remedy comes before those that all needs have.
	remedy    string
	isCertain bool
}

func (p *program) needOfNetwork() need {
	unlisted, ofModelScope := p.firstUnlisted(), p.unlistedIn(modelScopeCommand)
	importsModelScope := modelScopeImport.MatchString(p.line)
	if importsModelScope { // its functions have the same names
		unlisted, ofModelScope = "", cmp.Or(ofModelScope, unlisted)
	}
	usesModelScope := importsModelScope || modelScopeCommand.MatchString(p.line) // which is never offline
	hasScopeCache := slices.ContainsFunc(p.models, func(m Model) bool { return m.Kind == ModelScope }) &&
		cmp.Or(p.value(clients[ModelScope].variable), clients[ModelScope].folder) == clients[ModelScope].folder
	callsClient := clientCall.MatchString(p.line)
	switch quantized := slices.IndexFunc(p.models, p.asksVLLMForQuantization); {
	case kernelsOfHub.MatchString(p.text):
		return need{"fetch kernels from Hugging Face", "", true}
	case otherType.MatchString(unlisted):
		return need{fmt.Sprintf("download %.200s", unlisted), "", true}
	case unlisted != "":
		return need{fmt.Sprintf("download %.200s", unlisted), "list that too, ", true}
	case ofModelScope != "" && !p.fillsFolder() && hasScopeCache:
		return need{fmt.Sprintf("download %.200s into its cache without being root", ofModelScope), "list that too, ", true}
	case hubCommand.MatchString(p.line):
		return need{"run " + hubCommand.FindString(p.line), "", true}
	case login.MatchString(p.line):
		return need{"log in to Hugging Face", "remove the login, ", true}
	case quantized >= 0:
		return need{"find a quantization of " + p.models[quantized].Name + " for vLLM", "", true}
	case p.fillsFolder() && slices.ContainsFunc(p.words, p.lists):
		return need{"download a listed model into a folder", "mount the model there with path=FOLDER instead, ", callsClient}
	case usesModelScope:
		return need{}
	case p.fillsFolder() || !callsClient && strings.Contains(p.Name+" "+path.Base(p.Image), "download"):
		return need{"download from Hugging Face", "if it has to, ", callsClient}
	}
	return need{}
}

// asksVLLMForQuantization reports whether vLLM gets NAME:QUANT. Offline, it takes the whole word for the name of a
// repository. llama.cpp does not.
func (p *program) asksVLLMForQuantization(m Model) bool {
	return m.Kind.IsModelHub() && strings.Contains(p.text, m.Name+":") && !p.namesFolder(m) && strings.Contains(p.Image+p.text, "vllm")
}

// checkOfflineDownloader warns about a program that needs Hugging Face, and cannot reach it any more.
func (p *program) checkOfflineDownloader() (warned bool) {
	need := p.needOfNetwork()
	if !p.isOffline() || need.action == "" {
		return false
	}
	p.warn("is offline, so it cannot %s: %sadd online=true, or name only the other containers with container=", need.action, need.remedy)
	return true
}

// firstUnlisted returns a repository that the program loads through Hugging Face's client, although the container does
// not get it. It is "" if none is known.
func (p *program) firstUnlisted() string {
	name := cmp.Or(p.unlistedIn(clientCall), p.unlistedIn(libraryCall))
	for _, r := range p.engineRepositories() {
		if !p.listsInAnyCase(r.name) {
			name = cmp.Or(name, r.name)
		}
	}
	if p.mayRunVLLM() || p.mayRunSGLang() { // other programs have the same options for the models of services
		return cmp.Or(name, p.unlistedIn(engineOption))
	}
	return name
}

// unlistedIn returns the first group of a match of call that names no listed model.
func (p *program) unlistedIn(call *regexp.Regexp) string {
	for _, match := range call.FindAllStringSubmatch(p.line, -1) {
		if name := match[1]; name != "" && !localPath.MatchString(name) && !p.listsInAnyCase(name) {
			return name
		}
	}
	return ""
}

// checkSecondDownload warns if the program fetches a listed model by itself.
func (p *program) checkSecondDownload(m Model) {
	const again = "will download %s again: "
	byName := m.Kind.IsModelHub() && slices.Contains(p.words, m.Name)
	copies := byName && p.fillsFolder()
	switch {
	case copies || p.namesAddress(m):
		p.warn(again+"remove that step, and use $(%s) or the option path=FOLDER", m.Address(), m.Variable)
	case !byName || p.namesFolder(m):
	case !p.lists(m.Name):
		if clientCall.MatchString(p.line) || vllmCommand.MatchString(p.line) {
			p.warn(again+"add it to the option container", m.Address())
		}
	default:
		cache := clients[m.Kind].variable
		if dir := downloadDir.FindStringSubmatch(p.line); dir != nil && path.Clean(dir[1]) != path.Clean(p.value(cache)) {
			p.warn("may look for %s in its --download-dir: remove that flag, or set %s to the same folder",
				m.Address(), cache)
		}
	}
}

// namesAddress reports whether the program is given the source of m, as aws s3 sync or git clone are.
func (p *program) namesAddress(m Model) bool {
	_, inStore, _ := strings.Cut(m.Address(), ":")
	addresses := []string{inStore} // with any scheme, because many stores also speak S3
	switch m.Kind {
	case HuggingFace:
		addresses = []string{"huggingface.co/" + m.Name, "hf.co/" + m.Name, "hf-mirror.com/" + m.Name}
	case ModelScope:
		addresses = []string{"modelscope.cn/" + m.Name, "modelscope.cn/models/" + m.Name}
	}
	return slices.ContainsFunc(p.words, func(word string) bool {
		word = strings.TrimSuffix(word, ".git") + "/"
		return slices.ContainsFunc(addresses, func(at string) bool { return strings.Contains(word, at+"/") })
	})
}
