package logins

import (
	"path"
	"strings"
	"testing"
)

func toolOf(file, content string, besideWeights bool) string {
	s, _ := Suspect(File{Paths: []string{file}, Size: int64(len(content)), BesideWeights: besideWeights})
	return s.Tool([]byte(content))
}

func TestUsualPlaces(t *testing.T) {
	for file := range strings.FieldsSeq(`huggingface/token .huggingface/token stored_tokens .hfd/aria2c_urls.txt
		.modelscope/credentials/cookies .modelscope/credentials/session credentials/cookies git_token
		.ollama/id_ed25519 id_rsa ID_RSA id_rsa.bak id_ecdsa~ .ssh/work ssh_host_rsa_key
		.docker/config.json .dockercfg containers/auth.json .git-credentials .netrc _netrc .config/git/credentials
		.kube/config kubeconfig .aws/credentials .aws/sso/cache/0a1b.json .aws/cli/cache/0a1b.json
		gcloud/credentials.db gcloud/access_tokens.db application_default_credentials.json
		gcloud/legacy_credentials/me@example.com/adc.json .azure/msal_token_cache.json .azure/accessTokens.json
		.azure/service_principal_entries.bin .aliyun/config.json .alibabacloud/credentials .ossutilconfig
		rclone/rclone.conf .s3cfg .boto .passwd-s3fs .env`) {
		for _, above := range []string{"", "/home/me/", "a/b/c/"} {
			s, ok := Suspect(File{Paths: []string{above + file}, Size: 5, BesideWeights: true})
			if !ok || s.NeedsContent() || s.Tool(nil) == "" {
				t.Errorf("%s%s is not known by its path", above, file)
			}
		}
	}
}

var elsewhere = map[string]string{
	"hf/token":               "hf_dummy\n",
	"hf_token.txt":           "\xff\xfeh\x00f\x00_\x00x\x00\r\x00\n\x00",
	"serviceaccount/token":   "\ufeff" + strings.Repeat("dummy.", 10),
	"ms/cookies":             "\x80\x04\x00m_session_id\x00dummy",
	"keys/deploy.pem":        "-----BEGIN RSA PRIVATE KEY-----\ndummy",
	"id_work":                "-----BEGIN OPENSSH PRIVATE KEY-----\ndummy",
	".ssh/old/laptop":        "-----BEGIN OPENSSH PRIVATE KEY-----\ndummy",
	"ci/config.json":         "{\n\t\"auths\": {\n\t\t\"r.example\": {\n\t\t\t\"auth\": \"ZHVtbXk=\"}}}",
	"cli/config.json":        `{"profiles":[{"access_key_secret":"dummy"}]}`,
	".git/config":            "[remote \"origin\"]\n\turl = https://me:dummy@hub.example/a/b",
	"admin.conf":             "users:\n- name: me\n  user:\n    client-key-data: ZHVtbXk=",
	"prod.kubeconfig":        "users:\r\n- user:\r\n    token: dummy",
	".aws/config":            "[default]\naws_secret_access_key = dummy",
	"aws/credentials":        "[default]\naws_access_key_id=a\naws_secret_access_key=dummy",
	"service-account.json":   `{"type":"service_account","private_key":"dummy"}`,
	".env.production":        "HF_TOKEN=hf_dummy",
	".env.prod.bak":          "\ufeffWANDB_API_KEY = 'dummy0123' # mine\r\n",
	"run/.envrc":             "use nix\nexport AWS_SECRET_ACCESS_KEY=\"dummy/0+dummy\"",
	"docker/Prod.ENV":        "A=1\n# DB_PASSWORD: dummy",
	"prod.env.local":         "DATABASE=postgres://me:dummy@db/models",
	".envs/.production/.app": "SECRET_KEY=dummy",
	"env.sh":                 "hf auth login --token hf_" + strings.Repeat("dummy", 7),
	".env.example":           "WANDB_API_KEY=" + strings.Repeat("0a", 20),
	".env.google":            `KEY={"private_key": "-----BEGIN PRIVATE KEY-----\ndummy"}`,
	"oss/prod.ossutilconfig": "[Credentials]\naccessKeySecret=dummy",
}

func TestLoginsElsewhere(t *testing.T) {
	for file, content := range elsewhere {
		if toolOf(file, content, false) == "" {
			t.Errorf("%s is not found", file)
		}
		if tool := toolOf(file, "something else", false); tool != "" {
			t.Errorf("%s without a login is one of %s", file, tool)
		}
	}
	if toolOf("/etc/docker/config.json", elsewhere["ci/config.json"], true) == "" {
		t.Error("weights hide Docker's file")
	}
}

func TestFilesOfModels(t *testing.T) {
	for file, content := range map[string]string{
		"tokenizer.json": `{"token": "x"}`, "tokens.txt": "hf_x", "token/vocab.txt": "hf_x", "huggingface/token/a": "x",
		"token": "<pad>\n<unk>\n", "token.txt": "a 1\nb 2\n", "id_to_label.json": "{}",
		"config.json":    `{"auths": {}, "pad_token": "<pad>", "use_auth_token": true}`,
		"config":         "token: <s>\nsecret_key:\nurl: https://example.com:8443/a@b",
		"credentials":    "The authors have degrees.",
		"id_ed25519.pub": "ssh-ed25519 AAAA", ".ssh/id_rsa.pub": "x", ".ssh/known_hosts": "x", ".ssh/config": "Host a",
		"cosign.pem": "-----BEGIN PUBLIC KEY-----", "ca.pem": "-----BEGIN CERTIFICATE-----",
		".aws/config": "[default]\nregion = us-east-1", ".docker/Dockerfile": "FROM a", ".env.example": "HF_TOKEN=",
		".env.sample":   "POSTGRES_PASSWORD=postgres\nDB=postgres://user:password@db",
		".env.template": "HF_TOKEN=hf_" + strings.Repeat("x", 34) + "\nOPENAI_API_KEY=put-your-api-key-here-before-you-start",
		".env.production": "HF_TOKEN=\nHF_HOME=/data/hf\nMAX_TOKENS=4096\nPAD_TOKEN=<pad>\nUSE_AUTH_TOKEN=true\n" +
			"TLS_KEY=/etc/tls/key.pem\nMODEL=cross-encoder/ms-marco-MiniLM-L12-v2-finetuned",
		".envrc":          "export HF_TOKEN=$(pass hf) API_KEY=\"${KEY}\" DB=postgres://me:$PASSWORD@db",
		"environment.yml": "token: dummy", "env.py": "token = tokenizer.pad",
		"/home/me/.ollama/models/blobs/sha256-0a": "x", "/home/me/.cache/huggingface/hub/m/config.json": "{}",
		"/home/me/.modelscope/hub/a/b/configuration.json": "{}", "stored_tokens": "",
	} {
		if tool := toolOf(file, content, false); tool != "" {
			t.Errorf("%s is taken for a login of %s", file, tool)
		}
	}
	for name, f := range map[string]File{
		"a model's config": {Paths: []string{"config.json"}, Size: 700, BesideWeights: true},
		"a large file":     {Paths: []string{"token"}, Size: MaxContent + 1},
	} {
		if _, ok := Suspect(f); ok {
			t.Errorf("%s would be read", name)
		}
	}
}

func TestPatternsAreValid(t *testing.T) {
	for _, at := range places {
		for _, pattern := range append(at.except, at.names...) {
			if _, err := path.Match(pattern, ""); err != nil || pattern+at.folder != strings.ToLower(pattern+at.folder) {
				t.Errorf("%s: %q in %q: %v", at.tool, pattern, at.folder, err)
			}
		}
	}
}

func FuzzTool(f *testing.F) {
	for file, content := range elsewhere {
		f.Add(file, content)
	}
	f.Fuzz(func(t *testing.T, file, content string) {
		if toolOf(file, content, false) != "" && toolOf("/above/"+file, content, false) == "" {
			t.Errorf("a folder above %q hides it", file)
		}
	})
}
