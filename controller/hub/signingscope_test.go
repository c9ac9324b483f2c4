package hub

import (
	"math/rand/v2"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/oci/signature"
)

func listing(sources ...string) *Signing {
	return &Signing{Key: new(signature.Signer), Namespaces: []string{"prod", "team-*"}, Sources: sources}
}

func TestSigningScope(t *testing.T) {
	const oss = "oss: {region: cn-hangzhou, bucket: models, "
	for entry, cases := range map[string]map[string]bool{
		"oss://models/good/*": {
			oss + "path: /good/a/}": true, oss + "path: good}": true, oss + "path: good-not}": false, oss + "}": false,
			oss + "path: good/../bad}": false, oss + "path: good, cname: true}": false,
			oss + "path: good, endpoint: oss-cn-hangzhou-internal.aliyuncs.com}": true,
			oss + "path: good, endpoint: 'http://oss-cn-hangzhou.aliyuncs.com'}": false,
			oss + "path: good, endpoint: mine.oss-cn-hangzhou.aliyuncs.com}":     false,
			"s3: {region: us-east-1, bucket: models, path: good}":                false,
		},
		"s3://models/*": {
			"s3: {bucket: models, region: us-east-1}": true, "s3: {bucket: models2, region: us-east-1}": false,
			"s3: {bucket: models, region: cn-north-1}": false, "s3: {bucket: models, region: us-gov-west-1}": false,
			"s3: {bucket: models, region: us-east-1, endpoint: mine.example}": false,
		},
		"s3://models/* endpoint=store.example": {
			"s3: {bucket: models, endpoint: 'https://store.example/'}": true,
			"s3: {bucket: models, endpoint: store.example/mine}":       false, "s3: {bucket: models, region: us-east-1}": false,
		},
		"gs://models/*": {"gcs: {bucket: models}": true, "gcs: {bucket: models, endpoint: mine.example}": false},
		"https://ours.blob.core.windows.net/m/*": {
			"azureBlob: {account: ours, container: m}": true, "azureBlob: {account: mine, container: m}": false,
			"azureBlob: {account: ours, container: m, endpoint: mine.example}": false,
		},
		"hf://Qwen/*": {
			"huggingFace: {model: qwen/a, revision: main}": true, "huggingFace: {model: Qwen2/a}": false,
			"huggingFace: {model: Qwen/a, revision: refs/pr/1}": false, "modelScope: {model: Qwen/a}": false,
			"huggingFace: {model: Qwen/a, revision: abcdef1}":      false,
			"huggingFace: {model: Qwen/a, endpoint: mine.example}": false,
		},
		"modelscope://Qwen/a@v1": {"modelScope: {model: Qwen/a, revision: v1}": true, "modelScope: {model: Qwen/a}": false},
		"hf://Qwen/*@*":          {"huggingFace: {model: Qwen/a, revision: refs/pr/1}": true},
		"oci://r.example/m:v*": {
			"image: {reference: 'r.example/m:v1'}": true, "image: {reference: 'r.example/m:v1', insecure: true}": false,
			"image: {reference: 'r.example/m:v1@" + image + "'}": false,
		},
		"oci://" + builtin.Host + "/*": {"image: {reference: '" + builtin.Host + "/team-a/m:v1'}": false},
		"upload": {
			"image: {reference: '" + builtin.Host + "/team-a/m:v1'}": true,
			"image: {reference: 'r.example/m:v1'}":                   false, "pvc: {claimName: upload}": false,
		},
	} {
		s := listing(entry)
		must(t, s.Check())
		for source, want := range cases {
			var md v1alpha1.ModelDistribution
			must(t, yaml.UnmarshalStrict([]byte(source), &md.Spec.ModelSource))
			if md.Namespace = "team-a"; (s.whyUnlisted(&md) == "") != want {
				t.Errorf("%s, %s: want signed=%t, got %q", entry, source, want, s.whyUnlisted(&md))
			}
			if md.Namespace = "prod2"; !strings.Contains(s.whyUnlisted(&md), `namespaces lacks "prod2"`) {
				t.Errorf("%s, %s: another namespace gets %q", entry, source, s.whyUnlisted(&md))
			}
		}
	}
}

func TestListedSourceIsNoTarget(t *testing.T) {
	s := listing("oci://r.example/good/*", "oci://r.example/one:v1", "oci://r.example/pinned@"+image,
		"oci://m-registry.cn-beijing.cr.aliyuncs.com/*")
	for target, refused := range map[string]bool{
		"r.example/good/m": true, "R.example.:443/good/m": true, "r.example/one": true,
		"m-registry-vpc.cn-beijing.cr.aliyuncs.com/a/b": true,
		"r.example/good": false, "r.example/one2": false, "r.example/pinned": false, "s.example/good/m": false,
	} {
		host, repository, _ := strings.Cut(target, "/")
		if err := s.checkTarget(registries.Location{Host: host, Repository: repository}); (err != nil) != refused {
			t.Errorf("%s: %v", target, err)
		}
	}
}

func TestWrongSigningLists(t *testing.T) {
	for _, s := range []*Signing{
		listing(), listing(""), listing("*"), listing("hf://*"), listing("oss://models*"), listing("hf://Qwen/*@v*"),
		listing("az://models/*"), listing("s3://m/* endpoint="), listing("s3://m/* endpoint=https://u:secret@a.example"),
		{Key: new(signature.Signer), Sources: []string{"upload"}},
		{Key: new(signature.Signer), Sources: []string{"upload"}, Namespaces: []string{"a,b"}},
	} {
		if err := s.Check(); err == nil || strings.Contains(err.Error(), "secret") {
			t.Errorf("%+v: %v", s, err)
		}
	}
}

// FuzzSigningSource: an entry covers only a bucket and an endpoint that it spells out.
func FuzzSigningSource(f *testing.F) {
	random := rand.New(rand.NewPCG(1, 2))
	pick := func(words ...string) string { return words[random.IntN(len(words))] }
	for range 200 {
		f.Add(pick("gs://", "*://")+pick("mine", "m*", "ours")+pick("", "*", "/*")+pick("", " endpoint=a", " endpoint=*"),
			pick("", "ours", "../ours"), pick("", "a", "a/b"))
	}
	f.Fuzz(func(t *testing.T, entry, folder, endpoint string) {
		var md v1alpha1.ModelDistribution
		md.Namespace = "prod"
		md.Spec.ModelSource.GCS = &v1alpha1.GCSSource{
			Bucket: "mine", Path: v1alpha1.Path(folder), Endpoint: v1alpha1.Endpoint(endpoint),
		}
		if s := listing(entry); s.Check() != nil || s.whyUnlisted(&md) != "" {
			return
		}
		host := strings.TrimRight(strings.TrimPrefix(endpoint, "https://"), "/")
		if !strings.HasPrefix(entry, "gs://mine") || host != "storage.googleapis.com" && !strings.Contains(entry, host) {
			t.Errorf("%q covers %q at %q", entry, folder, endpoint)
		}
	})
}
