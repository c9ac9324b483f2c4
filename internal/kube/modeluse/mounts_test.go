package modeluse

import (
	"fmt"
	"strings"
	"testing"
)

const anyWarning = Annotation + ":"

// list splits a field of a test's table.
func list(words string) []string {
	return strings.FieldsFunc(words, func(r rune) bool { return r == '|' })
}

func TestPath(t *testing.T) {
	const pod = `{containers: [{name: server, volumeMounts: [%s]}],
volumes: [{name: empty, emptyDir: {}}, {name: own, persistentVolumeClaim: {claimName: a}}]}`
	const atM = "hf://a/b path=/m"
	for name, c := range map[string]struct{ annotation, mounts, want, not string }{
		"Hugging Face": {atM, "", "/m<-models--a--b/files\n|SHOAL_MODEL=/m\n|huggingface/models--a--b<-", anyWarning},
		"ModelScope":   {"modelscope://a/b path=/m", "", "/m<-models/a--b/snapshots/master\n", anyWarning},
		"a bucket":     {"s3://models/a path=/m", "", "/m<-\n|SHOAL_MODEL=/m\n", "/shoal"},
		"two paths":    {atM + " hf://a/b path=/n", "", "/m<-|/n<-", anyWarning},
		"two commits":  {atM + " hf://a/b@v1 path=/n hf://a/b@v2", "", "/m<-|/n<-", anyWarning},
		"a neighbor":   {atM, "{name: own, mountPath: /m2}", "/m<-", anyWarning},

		"a subfolder":      {atM + " subfolder=x/vae", "", "/m<-models--a--b/files/x/vae\n|SHOAL_MODEL=/m\n", anyWarning},
		"of a bucket":      {"s3://models/a path=/m subfolder=x", "", "/m<-x\n", anyWarning},
		"two subfolders":   {atM + " subfolder=x hf://a/b path=/n subfolder=y", "", "/m<-models--a--b/files/x\n|/n<-models--a--b/files/y\n", anyWarning},
		"both at one path": {atM + " subfolder=x " + atM + " subfolder=y", "", "only once", "<-"},

		"an emptyDir":      {atM, "{name: empty, mountPath: /m/}", "/m<-models|instead of its volume empty", "in empty"},
		"a claim":          {atM, "{name: own, mountPath: /m}", "the volume own is mounted at /m", "<-"},
		"inside a claim":   {atM + "/x", "{name: own, mountPath: /m}", "/m/x<-|hides what its volume own", ""},
		"inside read-only": {atM + "/x", "{name: own, mountPath: /m, readOnly: true}", "read-only volume own", "<-"},
		"above a claim":    {atM, "{name: own, mountPath: /m/x}", "own would be inside", "<-"},
		"above a file":     {atM, "{name: own, mountPath: /m/c.json, subPath: c}", "only if the model has c.json", ""},
		"one path for two": {atM + " hf://c/d path=/m", "", "only once", "<-"},
		"inside a model":   {atM + " hf://c/d path=/m/x", "", "inside the read-only model at /m", "<-"},
		"above a model":    {"hf://c/d path=/m/x " + atM, "", "inside the read-only model at /m", "<-"},
	} {
		t.Run(name, func(t *testing.T) {
			checkInject(t, c.annotation, fmt.Sprintf(pod, c.mounts), list(c.want), list(c.not))
		})
	}
}
