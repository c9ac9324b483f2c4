package logins

import "regexp"

// envFile matches a file of environment variables, as dotenv, direnv and a shell read it, in which a
// variable has a login. Many models come with a template of such a file, which must not be refused.
type envFile struct {
	// shortest is the length from which a value counts as a login because of its variable's name.
	shortest int
}

var (
	// assignment also matches in a comment: a token that is commented out still works.
	assignment = regexp.MustCompile(`(\w+)[ \t]*[=:][ \t]*["']?([^\s"';]+)`)
	loginName  = regexp.MustCompile(`(?i)(TOKEN|SECRET|PASSWORD|PASSWD|PASSPHRASE|APIKEY|ACCESSKEY|CREDENTIALS?|` +
		`_PASS|_PWD|_KEY|_PAT|_AUTH|CONNECTION_STRING)(_?\d*|_(READ|WRITE|PROD|DEV|STAGING|TEST|OLD))$`)
	// knownToken matches the tokens of Hugging Face, ModelScope, OpenAI, GitHub and GitLab under any name.
	knownToken    = regexp.MustCompile(`\b((hf_|api_org_|gh[pousr]_)[A-Za-z0-9]{30,}|ms-[0-9a-f-]{36}|sk-[\w-]{40,}|(glpat-|github_pat_)[\w-]{20,})`)
	passwordInURL = regexp.MustCompile(`\w://[^\s/:@]*:([^\s/@]+)@`)
	// noLogin matches another variable, a path, a tokenizer's word such as <pad>, a setting, and a placeholder.
	noLogin = regexp.MustCompile(`(?i)^(\$[{(]|\$[a-z_]+$|[<\[{` + "`" + `]|[.~]*/[\w./-]*$|(\d{1,6}|true|false|none|null)$)` +
		`|x{6}|\.{3}|\*{3}|(^|[^a-z0-9])(x{3,}|your|example|placeholder|change_?me|replace|insert)([^a-z0-9]|$)`)
)

// Match implements matcher.
func (e envFile) Match(content []byte) bool {
	text := string(content)
	for _, found := range knownToken.FindAllString(text, -1) {
		if !noLogin.MatchString(found) {
			return true
		}
	}
	isLogin := func(value string) bool { return len(value) >= e.shortest && !noLogin.MatchString(value) }
	for _, found := range assignment.FindAllStringSubmatch(text, -1) {
		if loginName.MatchString(found[1]) && isLogin(found[2]) {
			return true
		}
	}
	for _, found := range passwordInURL.FindAllStringSubmatch(text, -1) {
		if isLogin(found[1]) {
			return true
		}
	}
	return privateKey.Match(content)
}
