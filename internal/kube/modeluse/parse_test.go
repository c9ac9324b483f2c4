package modeluse

import (
	"fmt"
	"math/rand/v2"
	"path"
	"reflect"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"
)

// spellings are annotations by the entries that they mean.
var spellings = map[string][]string{
	"": {" \n", "# none", "[]"},
	"hf://Qwen/Qwen3-8B": {
		"  hf://Qwen/Qwen3-8B/ \r\n", "HF://Qwen/Qwen3-8B@main", "\ufeff\u00a0hf://Qwen/Qwen3-8B,", "hf.co/Qwen/Qwen3-8B",
		"https://huggingface.co/Qwen/Qwen3-8B?library=vllm#usage", "https://huggingface.co/Qwen/Qwen3-8B/tree/main",
	},
	"hf://a/b@refs/pr/1":              {"https://huggingface.co/a/b/tree/refs%2Fpr%2F1"},
	"hf://a/b@v1 include=Q4/a?b.gguf": {"https://huggingface.co/a/b/resolve/v1/Q4/a%20b.gguf?download=true"},
	"modelscope://a/b":                {"https://www.modelscope.cn/models/a/b/files", "modelscope://a/b@master"},

	"modelscope://a/b endpoint=https://modelscope.ai": {"https://modelscope.ai/models/a/b", "modelscope://a/b endpoint=modelscope.ai/"},
	"hf://a/b include=*.bin,*.json secret=hf\nhf://gpt2": {
		"hf://a/b secret = hf include=*.json, *.bin, hf://gpt2",
		"- hf://a/b  # the model, and its options\n  include=\"*.json,*.bin\"\n  secret='hf'\n\n- hf://gpt2\n",
		`["hf://a/b include=*.bin include=*.json include=*.bin secret=hf", "hf.co/gpt2"]`,
	},
	"oss://models/模型/v1 region=cn-hangzhou env=DIR container=a,b": {"oss://models/模型/v1/ container=b,a env=DIR region=cn-hangzhou"},
	"s3://models\ngs://my_models/$(HOME)\noci://r.example/a:v1":   {"s3://models/,gs://my_models/$(HOME) oci://r.example/a:v1"},
	"https://acme.blob.core.windows.net/models/a":                 {"az://models/a account=acme"},

	"hf://a/b@v1 weights=one quantization=Q4_K_M online=true": {"hf://a/b:q4_k_m@v1 online=True weights=One"},

	"hf://a/b allowIncomplete=true\noci://r.example/a:v1 allowIncomplete=true\nhf://c/d": {
		"hf://a/b allowIncomplete = 'True', oci://r.example/a:v1 allowIncomplete=true hf://c/d allowIncomplete=false",
	},

	"hf://a/b path=/mnt/models": {"hf://a/b path = '/mnt/models/'", "hf://a/b,path=/mnt//models\r\n"},

	"hf://a/b path=/m subfolder=x/vae": {"hf://a/b subfolder='/x//vae/' path=/m"},

	"hf://a/b quantization=Q8_0": {"hf.co/a/b:Q8_0", "https://huggingface.co/a/b:q8_0", "hf://models/a/b:Q8_0"},

	"hf://a/b include=q/w.gguf": {
		"hf://a/b/q/w.gguf", "hf://models/a/b@main/q/w.gguf", "hf.co/a/b/blob/main/q/w.gguf",
	},
	"hf://a/b@next/v1 include=q": {"hf://models/a/b@next%2Fv1/q/"},
	"hf://models/b@c/d":          {"hf://models/b/@c/d", "hf://models/models/b@c%2Fd"},
}

func text(models []Model) string {
	var lines []string
	for _, m := range models {
		lines = append(lines, m.String())
	}
	return strings.Join(lines, "\n")
}

func TestSpellings(t *testing.T) {
	t.Setenv("HF_ENDPOINT", "https://mirror.example") // the controller's own has no effect
	for want, others := range spellings {
		for _, annotation := range append(others, want) {
			if models, err := Parse(annotation); err != nil || text(models) != want {
				t.Errorf("%q is %q, %v; want %q", annotation, text(models), err, want)
			}
		}
	}
}

func TestMistakes(t *testing.T) {
	for annotation, want := range map[string]string{
		"Qwen/Qwen3-8B":                          "does not begin with hf://",
		"secret=a hf://a/b":                      "model 1: it does not begin",
		"hf://a/b pvc://claim":                   "model 2: it does not begin",
		"hf://":                                  "not OWNER/NAME",
		"hf://a/b//c":                            "empty part",
		"hf://a/b/../c":                          "'..'",
		"hf://a/b/c?token=PASSWORD":              "query",
		"hf://datasets/a/b":                      "only models can be read, not datasets",
		"hf://spaces/a/b":                        "only models can be read, not spaces",
		"hf://../b":                              "not OWNER/NAME",
		"hf://a/$(B)":                            "not OWNER/NAME",
		"modelscope://b":                         "not OWNER/NAME",
		"hf://a/b:Q4:K":                          "OWNER/NAME:QUANTIZATION",
		"hf://a/b@x/../y":                        "revision",
		"https://huggingface.co/datasets/a/b":    "not that of a model",
		"hf://a/b token=PASSWORD":                `no option "token", only allowIncomplete, container, endpoint, env, exclude, include, online, path, quantization, secret, subfolder, weights`,
		"hf://a/b secret=hf_PASSWORD":            "name of a Secret",
		"hf://a/b secret=a secret=b":             "two values",
		"hf://a/b allowIncomplete=yes":           "neither true nor false",
		"hf://a/b secret=":                       "no value",
		"hf://a/b include= hf://c/d":             "pattern",
		"hf://a/b include=*.{json,bin}":          "pattern",
		"hf://a/b path=models":                   "absolute folder",
		"hf://a/b path=/":                        "absolute folder",
		"hf://a/b path=/$(HOME)":                 "absolute folder",
		"hf://a/b path=/mnt/../etc":              "'..'",
		"hf://a/b path=/shoal/huggingface":       "reserved",
		"hf://a/b path=//usr/":                   "reserved",
		"hf://a/b subfolder=x":                   "add path=FOLDER",
		"hf://a/b path=/m subfolder=x/../..":     "'..'",
		"hf://a/b path=/m subfolder=a..b":        "'..'",
		"hf://a/b path=/m subfolder=$(A)":        "a folder of the model",
		"hf://a/b env=A-B":                       "variable",
		"hf://a/b endpoint=https://a:PASSWORD@b": "without login",
		"hf://a:PASSWORD@b/c":                    "':'",
		"s3://a:PASSWORD@models":                 "into a Secret",
		"az://models?sig=PASSWORD":               "into a Secret",
		"s3://models/public/../private":          "'..'",
		"oss://models":                           "region=",
		"az://models":                            "account=NAME",
		"oci://r.example/a":                      "HOST/REPOSITORY:TAG",
		"oci://r.example/a:v1 include=a":         "no option",
		strings.Repeat("hf://a/b ", 17):          "more than 16",
		strings.Repeat("x", 256<<10):             "more than 8192",
	} {
		_, err := Parse(annotation)
		if got := fmt.Sprint(err); !strings.Contains(got, want) || !strings.Contains(got, form) || strings.Contains(got, "PASSWORD") {
			t.Errorf("%.60q: %v; want %q", annotation, err, want)
		}
	}
}

func mustParse(t *testing.T, annotation string) []Model {
	t.Helper()
	models, err := Parse(annotation)
	if err != nil {
		t.Fatal(err)
	}
	return models
}

// TestClaimNames: running Pods have these names. Each ends with the beginning of the sha256 of its entry.
func TestClaimNames(t *testing.T) {
	for annotation, want := range map[string]string{
		"hf://Qwen/Qwen3-0.6B":                                   "use-qwen3-0-6b-fe62ee7991c9d146",
		"hf://Qwen/Qwen3-0.6B@main secret=a env=B container=c":   "use-qwen3-0-6b-fe62ee7991c9d146",
		"hf://Qwen/Qwen3-0.6B path=/mnt/models":                  "use-qwen3-0-6b-fe62ee7991c9d146",
		"hf://Qwen/Qwen3-0.6B allowIncomplete=false":             "use-qwen3-0-6b-fe62ee7991c9d146",
		"hf://Qwen/Qwen3-0.6B allowIncomplete=true":              "use-qwen3-0-6b-aec5440f090a7b6b",
		"hf://Qwen/Qwen3-0.6B path=/m subfolder=a":               "use-qwen3-0-6b-fe62ee7991c9d146",
		"hf://models/Qwen/Qwen3-0.6B":                            "use-qwen3-0-6b-fe62ee7991c9d146",
		"hf://models/b":                                          "use-b-788eaa9ac6655ec8",
		"hf://a/b@c/d":                                           "use-b-0aa3e2a07fa10348",
		"hf://a/b/w.gguf":                                        "use-b-adb1383fe5e9eb2d",
		"hf://Qwen/Qwen3-0.6B@v1":                                "use-qwen3-0-6b-9ab999b57d058e32",
		"s3://models/模型 exclude=d include=c endpoint=b region=a": "use-model-431dd95f7ca9ed41",
	} {
		if got := mustParse(t, annotation)[0].ClaimName(); got != want {
			t.Errorf("%s has the claim %s, want %s", annotation, got, want)
		}
	}
}

// checkAccepted: what Parse accepts can be written down again, and puts only harmless text into a Pod.
func checkAccepted(t *testing.T, annotation string) {
	t.Helper()
	models, _ := Parse(annotation)
	for _, m := range models {
		if again, err := Parse(m.String()); len(m.String()) <= maxBytes && !reflect.DeepEqual(again, []Model{m}) {
			t.Fatalf("%q is %#v, and then %#v, %v", annotation, m, again, err)
		}
		if name := m.ClaimName(); !IsClaimName(name) || len(validation.IsDNS1123Label(name)) > 0 {
			t.Fatalf("%q has the claim %q", annotation, name)
		}
		m.Containers = nil
		spec := corev1.PodSpec{Containers: []corev1.Container{{}}}
		if _, err := Inject(&spec, []Model{m}); err != nil {
			t.Fatalf("%q: %v", annotation, err)
		}
		for _, v := range spec.Containers[0].VolumeMounts {
			isAsked := v.MountPath == m.Path && path.Join("/", m.Path) == m.Path
			isExpected := isAsked || strings.HasPrefix(path.Clean(v.MountPath), "/shoal/")
			if !isExpected || strings.Contains(v.SubPath, "..") {
				t.Fatalf("%q has the mount %+v", annotation, v)
			}
		}
		for _, v := range spec.Containers[0].Env {
			if strings.ContainsAny(v.Value, "$`;&|<>()*? \n'\"") {
				t.Fatalf("%q has the variable %+v", annotation, v)
			}
		}
	}
}

func TestChangedAnnotations(t *testing.T) {
	marks := strings.Split(`/ .. @ = , " ' # $ % %25 %2C [ ] - _ . : * ? é`, " ")
	for want, others := range spellings {
		random := rand.New(rand.NewPCG(1, uint64(len(want))))
		for range 2000 {
			annotation := others[random.IntN(len(others))]
			for range 1 + random.IntN(2) {
				at := random.IntN(len(annotation) + 1)
				annotation = annotation[:at] + marks[random.IntN(len(marks))] + annotation[at:]
			}
			checkAccepted(t, annotation)
		}
	}
}

func FuzzParse(f *testing.F) {
	for _, others := range spellings {
		for _, annotation := range others {
			f.Add(annotation)
		}
	}
	f.Fuzz(checkAccepted)
}
