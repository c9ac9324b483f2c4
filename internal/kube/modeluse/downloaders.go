package modeluse

import (
	"path"
	"regexp"
	"slices"
	"strings"
)

var (
	ollama       = regexp.MustCompile(`(^|/)ollama([:@]|$)|\bollama +(serve|run)\b`)
	ollamaPull   = regexp.MustCompile(`\bollama +pull\b`)
	ollamaCreate = regexp.MustCompile(`\bollama +create\b`)

	// clientCall matches a download with Hugging Face's client, and the repository if that comes first.
	clientCall = regexp.MustCompile(`\b(?:(?:hf|huggingface-cli) +download +|` +
		`(?:snapshot|hf_hub)_download\(\s*(?:repo_id *= *)?)\\?["']?(\w[\w.-]*/[\w.-]+)?`)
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
	callsClient := clientCall.MatchString(p.line) || strings.Contains(p.line, "modelscope download")
	if callsClient && ownFolder.MatchString(p.line) {
		return true
	}
	return stackDownloader.MatchString(p.Image + " " + p.line)
}

// checkOfflineDownloader warns about a program that needs Hugging Face, and cannot reach it any more.
func (p *program) checkOfflineDownloader() (warned bool) {
	const remedy = "add online=true, or name only the other containers with container="
	if !p.isOffline() {
		return false
	}
	calls := clientCall.FindAllStringSubmatch(p.line, -1)
	unlisted := slices.IndexFunc(calls, func(call []string) bool { return call[1] != "" && !p.lists(call[1]) })
	namesListed := slices.ContainsFunc(p.words, p.lists)
	seemsToDownload := len(calls) == 0 && strings.Contains(p.Name+" "+path.Base(p.Image), "download")
	switch {
	case unlisted >= 0:
		p.warn("is offline, so it cannot download %.200s: list that too, %s", calls[unlisted][1], remedy)
	case login.MatchString(p.line):
		p.warn("is offline, so it cannot log in to Hugging Face: remove the login, %s", remedy)
	case p.fillsFolder() && namesListed:
		p.warn("is offline, and downloads a listed model into a folder: " +
			"remove that step, and mount the model there with path=FOLDER")
	case p.fillsFolder() || seemsToDownload:
		p.warn("is offline, so it cannot download from Hugging Face: if it has to, %s", remedy)
	default:
		return false
	}
	return true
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
