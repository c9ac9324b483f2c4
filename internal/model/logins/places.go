package logins

import (
	"regexp"
	"strings"
)

// place is where a tool keeps a login. Names and folders are in lower case.
type place struct {
	tool string
	// folder is a part of the file's folder, such as "/.ssh/". A $ after it means that the folder
	// ends there. If it is empty, any folder matches.
	folder string
	// names and except are names of files, or patterns of path.Match with a *.
	names, except []string
	// content matches a file with a login. If it is nil, the path is proof enough.
	content matcher
	// inModels says that nearly every model has a file of this name beside its weights. It is not read
	// there, so that a source is read only once.
	inModels bool
}

type matcher interface{ Match(content []byte) bool }

func names(list string) []string { return strings.Fields(list) }

// setting matches one of these keys with a value, in JSON, YAML and INI files.
func setting(keys string) *regexp.Regexp {
	return regexp.MustCompile(`(?im)(^|[{,])[ \t]*"?(` + keys + `)"?[ \t]*[:=][ \t]*["']?[\w+/$!#%&*@~-]`)
}

var (
	// token matches a file of one word: a token of Hugging Face or ModelScope, or any long one.
	token      = regexp.MustCompile(`\A\s*((hf_|api_org_|ms-)[\w.-]+|[\w.+/=-]{32,})\s*\z`)
	privateKey = regexp.MustCompile(`-----BEGIN [A-Z ]*PRIVATE KEY-----|\APuTTY-User-Key-File-`)
	loginInURL = regexp.MustCompile(`https?://[^\s/:@]*:[^\s/@]+@`)
	// inConfig matches the config.json of Docker, of Alibaba Cloud's CLI, and of MinIO's mc.
	inConfig = regexp.MustCompile(`"auths"\s*:\s*\{[\s\S]*"(auth|password|identitytoken|registrytoken)"\s*:\s*"[^"]` +
		`|"(access_key_secret|sts_token|secretKey)"\s*:\s*"[^"]`)
	bucketKey = setting(`(aws_|gs_)?secret_access_key|aws_session_token|access_?key_?secret|secret_key`)
)

// templates are the names of files that show which variables to set. Their passwords, such as
// "postgres", are no secret. Only a value with the length of a real token counts there.
const templates = "*example* *sample* *template* *.dist *.tmpl"

const envFiles = ".env* *.env *.env.* .flaskenv env env.sh env.txt env.list"

// places has the usual places first. The rows with a content find the same files in other folders,
// which variables such as HF_HOME and DOCKER_CONFIG can name.
var places = []place{
	// huggingface_hub, constants.py
	{tool: "Hugging Face", folder: "huggingface/$", names: names("token")},
	{tool: "Hugging Face", names: names("stored_tokens")},
	{tool: "Hugging Face", folder: "/.hfd/$", names: names("aria2c_urls.txt")},
	// modelscope, hub/api.py, ModelScopeConfig
	{tool: "ModelScope", folder: "/.modelscope/credentials/", names: names("*")},
	{tool: "ModelScope", folder: "/.modelscope/$", names: names("credentials token")},
	{tool: "ModelScope", folder: "/credentials/$", names: names("cookies")},
	{tool: "ModelScope", names: names("git_token")},
	// ollama, auth/auth.go
	{tool: "Ollama", folder: "ollama/$", names: names("id_ed25519")},
	{tool: "ssh", names: names("id_rsa id_dsa id_ecdsa id_ecdsa_sk id_ed25519 id_ed25519_sk ssh_host_*_key")},
	{
		tool: "ssh", folder: "/.ssh/$", names: names("*"),
		except: names("*.pub config known_hosts* authorized_keys* allowed_signers rc environment .keep .gitkeep"),
	},
	{tool: "Docker", folder: "/.docker/$", names: names("config.json")},
	{tool: "Docker", names: names(".dockercfg .dockerconfigjson")},
	{tool: "Podman", folder: "/containers/$", names: names("auth.json")},
	{tool: "git", names: names(".git-credentials .netrc _netrc")},
	{tool: "git", folder: "/git/$", names: names("credentials")},
	{tool: "GitHub", folder: "/.config/gh/$", names: names("hosts.yml")},
	{tool: "Kubernetes", folder: "/.kube/$", names: names("config")},
	{tool: "Kubernetes", names: names("kubeconfig")},
	{tool: "AWS", folder: "/.aws/$", names: names("credentials")},
	{tool: "AWS", folder: "/.aws/sso/cache/$", names: names("*.json")},
	{tool: "AWS", folder: "/.aws/cli/cache/$", names: names("*.json")},
	{tool: "AWS", folder: "/.aws/login/cache/$", names: names("*.json")},
	{tool: "gcloud", names: names("application_default_credentials.json credentials.db access_tokens.db")},
	{tool: "gcloud", folder: "/legacy_credentials/", names: names("*")},
	// azure-cli, azure/cli/core/auth/identity.py
	{tool: "Azure", names: names("msal_token_cache.* service_principal_entries.* accesstokens.json")},
	// aliyun/credentials-python, provider/profile.py and provider/cli_profile.py
	{tool: "Alibaba Cloud", folder: "/.alibabacloud/$", names: names("credentials credentials.ini")},
	{tool: "Alibaba Cloud", folder: "/.aliyun/$", names: names("config.json")},
	{tool: "Alibaba Cloud", folder: "/.aliyuncli/$", names: names("credentials")},
	{tool: "ossutil", names: names(".ossutilconfig .osscredentials")},
	{tool: "rclone", names: names("rclone.conf .rclone.conf")},
	{tool: "s3cmd", names: names(".s3cfg")},
	{tool: "a bucket's client", names: names(".boto .passwd-s3fs .passwd-ossfs passwd-s3fs passwd-ossfs")},
	{tool: "Kaggle", folder: "kaggle/$", names: names("kaggle.json")},
	{tool: "Vault", names: names(".vault-token")},
	{tool: "dotenv", names: names(".env .env.local")}, // sources leave them out, but a link can lead to one

	{tool: "a model hub", names: names("token token.txt .token *hf?token *hf?token.txt"), content: token},
	{tool: "ModelScope", names: names("cookies"), content: regexp.MustCompile(`m_session_id`)},
	{tool: "ssh or TLS", names: names("id_* *_rsa *_ed25519 *_key *.pem *.key *.ppk"), content: privateKey},
	{tool: "ssh", folder: "/.ssh/", names: names("*"), content: privateKey},
	{tool: "Docker", folder: "docker", names: names("config.json"), content: inConfig},
	{tool: "a registry or cloud", names: names("config.json"), content: inConfig, inModels: true},
	{tool: "a registry", names: names("auth.json"), content: inConfig},
	{tool: "git", names: names("config credentials .gitconfig"), content: loginInURL},
	{
		tool: "Kubernetes", names: names("config *kubeconfig* admin.conf k3s.yaml"),
		content: setting(`client-key-data|token|id-token|refresh-token`),
	},
	{tool: "Kubernetes", folder: "/.kube/", names: names("*"), content: setting(`client-key-data|token`)},
	{
		tool: "a cloud", names: names("config credentials credentials.ini *ossutilconfig *s3cfg"),
		content: bucketKey,
	},
	{
		tool: "a cloud", names: names("*credentials*.json *service?account*.json client_secret*.json key.json *-key.json *_key.json"),
		content: setting(`private_key|refresh_token|client_secret|secretaccesskey`),
	},
	{tool: "environment variables", names: names(envFiles), except: names(templates), content: envFile{shortest: 4}},
	{tool: "environment variables", names: names(envFiles), content: envFile{shortest: 24}},
	{tool: "environment variables", folder: "/.envs/", names: names("*"), content: envFile{shortest: 4}},
	{tool: "a package index", names: names(".npmrc .pypirc"), content: regexp.MustCompile(`(?m)(_authToken|_auth|password)\s*[=:]`)},
}
