package modeluse

import (
	"fmt"
	"strings"
	"testing"
)

// kservePod takes the arguments of the downloader.
const kservePod = `
initContainers:
- {name: storage-initializer, args: [%s], volumeMounts: [{name: shared, mountPath: /mnt/models}]}
containers:
- {name: server, volumeMounts: [{name: shared, mountPath: /mnt/models, readOnly: true}]}
- {name: transformer, volumeMounts: [{name: shared, mountPath: /mnt/models, readOnly: true}]}
- {name: queue-proxy}
volumes: [{name: shared, emptyDir: {}}]`

func kserveWith(args ...string) string {
	return fmt.Sprintf(kservePod, "'"+strings.Join(args, "', '")+"'")
}

func TestKServeReadsTheNodesCopy(t *testing.T) {
	const files, azure = "models--a--b/files", "https://acme.blob.core.windows.net/models/a"
	commit := strings.Repeat("1a", 20)
	for _, c := range []struct{ annotation, address, subPath string }{
		{"hf://a/b weights=one", "hf://a/b", files},
		{"hf://a/b online=true", "hf://A/B:main", files},
		{"hf://a/b container=server", "hf://a/b", files},
		{"hf://a/b path=/mnt/models", "hf://a/b", files},
		{"hf://c/d hf://a/b@v1", "hf://a/b:v1", files},
		{"hf://a/b@" + commit, "hf://a/b", files},
		{"hf://a/b@" + commit, "hf://a/b:" + commit[:8], files},
		{"modelscope://a/b", "ms://a/b", "models/a--b/snapshots/master"},
		{"s3://models/a secret=s", "s3://models/a/", ""},
		{"gs://models/a/model.joblib", "gs://models/a/model.joblib", ""},
		{"az://models/a account=acme", azure + "?sig=PASSWORD", ""},
	} {
		t.Run(c.annotation, func(t *testing.T) {
			mount := " /mnt/models<-" + c.subPath + "\n"
			checkInject(t, c.annotation, kserveWith(c.address, "/mnt/models"),
				[]string{"server" + mount, "transformer" + mount, "storage-initializer runs [/bin/sh -c echo"},
				[]string{" in shared", anyWarning})
		})
	}
}

func TestKServeKeepsOtherDownloads(t *testing.T) {
	for _, c := range []struct{ annotation, address, why string }{
		{"hf://a/b", "hf://a/b2", "does not list hf://a/b2"},
		{"hf://a/b", "hf://a/b:v2", "does not list hf://a/b@v2"},
		{"hf://a/b:v2", "hf://a/b:v2", "does not list hf://a/b@v2"},
		{"s3://models/a", "s3://models/A", "does not list s3://models/A"},
		{"s3://models/a", "s3://models/a/b?sig=PASSWORD", "does not list s3://models/a/b: "},
		{"s3://models/a.tar.gz", "s3://models/a.tar.gz", "unpacks an archive"},
		{"hf://a/b", "https://u:PASSWORD@files.example/a", "because its source cannot be listed"},
	} {
		t.Run(c.address, func(t *testing.T) {
			checkInject(t, c.annotation, kserveWith(c.address, "/mnt/models"),
				[]string{c.why, "server /mnt/models<- in shared", "initializer runs [" + c.address},
				[]string{"initializer HF_"})
		})
	}
}

func TestKServeShapes(t *testing.T) {
	one := kserveWith("hf://a/b", "/mnt/models")
	two := kserveWith("hf://a/b", "/mnt/models/x/base", "hf://c/d", "/mnt/models/x/lora")
	changed := func(old, with string) string { return strings.Replace(one, old, with, 1) }
	const readOnly = "/mnt/models, readOnly: true"
	for name, c := range map[string]struct{ annotation, pod, want, not string }{
		"both listed": {
			"hf://a/b hf://c/d", two,
			"server /mnt/models/x/base<-models--a--b/|server /mnt/models/x/lora<-models--c--d/|" +
				"initializer /mnt/models/x/lora<-|/bin/sh", anyWarning,
		},
		"one listed": {
			"hf://a/b", two,
			"server /mnt/models/x/base<-|runs [hf://c/d /mnt/models/x/lora]|initializer /mnt/models/x<-x in shared",
			"initializer HF_",
		},
		"nested folders": {
			"hf://a/b hf://c/d", kserveWith("hf://a/b", "/mnt/models", "hf://c/d", "/mnt/models/lora"),
			"side by side|runs [hf://a/b /mnt/models]|server /mnt/models/lora<-", "",
		},
		"another source": {"s3://models/b path=/mnt/models", one, "/bin/sh|shows s3://models/b instead", "in shared"},
		"another folder": {"hf://a/b", changed(readOnly, "/m, readOnly: true"), "server /m<-models--a--b/files\n", anyWarning},
		"a subfolder":    {"hf://a/b", changed(readOnly, readOnly+", subPath: onnx"), "<-models--a--b/files/onnx\n", anyWarning},
		"writable":       {"hf://a/b", changed(readOnly, "/mnt/models"), "server cannot write to /mnt/models", ""},
		"an own volume":  {"hf://a/b", changed("emptyDir: {}", "hostPath: {path: /x}"), "hides what its volume shared", ""},
		"a volume inside": {
			"hf://a/b", changed(readOnly, readOnly+"}, {name: own, mountPath: /mnt/models/x"),
			"because the volume own would be inside|transformer /mnt/models<- in shared", "/bin/sh",
		},
		"encrypted": {
			"hf://a/b", changed("args:", "env: [{name: CONFIDENTIAL_ENABLED, value: 'true'}], args:"),
			"because it decrypts the files|server /mnt/models<- in shared", "/bin/sh",
		},
		"patterns": {
			"hf://a/b", changed("args:", "env: [{name: STORAGE_ALLOW_PATTERNS, value: a}], args:"), "include and exclude", "",
		},
	} {
		t.Run(name, func(t *testing.T) { checkInject(t, c.annotation, c.pod, list(c.want), list(c.not)) })
	}
}
