package migrate

import (
	"cmp"
	"encoding/json"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	gocmp "github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"

	"github.com/shoal-project/shoal/api/v1alpha1"
)

var update = flag.Bool("update", false, "write the expected outputs")

func migrate(t testing.TB, text string, opts Options) (Result, error) {
	t.Helper()
	objects, err := InFile("-", strings.NewReader(text), "")
	if err != nil {
		return Result{}, err
	}
	opts.Object.Namespace, opts.Object.Version = "default", cmp.Or(opts.Object.Version, "v1")
	return Run(t.Context(), objects, opts)
}

func (r Result) text() string { return string(Join(slices.Concat(r.Models, r.Workload))) }

// TestDocumentedManifests has the shapes of the manifests that vLLM, SGLang and ACK document. A file NAME.out has the notes and the
// output for NAME.yaml. Migrating that output again changes nothing.
func TestDocumentedManifests(t *testing.T) {
	fleet := Options{Registries: []string{"registry.example.com/models"}, PushSecret: "push", PolicyGroup: "policy.one.alibabacloud.com"}
	fleet.Object.Clusters, fleet.Object.Preload = []string{"hangzhou", "beijing"}, true
	for name, opts := range map[string]Options{
		"vllm-hub-model": {}, "vllm-chart": {Source: "s3://weights/opt-125m"}, "sglang-hub-model": {},
		"sglang-two-nodes": {Source: "hf://deepseek-ai/DeepSeek-R1"}, "ack-oss-volume": {}, "ack-fleet": fleet,
	} {
		t.Run(name, func(t *testing.T) {
			input, err := os.ReadFile(filepath.Join("testdata", name+".yaml"))
			if err != nil {
				t.Fatal(err)
			}
			result, err := migrate(t, string(input), opts)
			if err != nil {
				t.Fatal(err, result.Notes)
			}
			got, file := "# "+strings.Join(result.Notes, "\n# ")+"\n"+result.text(), filepath.Join("testdata", name+".out")
			if *update {
				if err := os.WriteFile(file, []byte(got), 0o644); err != nil {
					t.Fatal(err)
				}
			}
			want, _ := os.ReadFile(file)
			if diff := gocmp.Diff(string(want), got); diff != "" || strings.Contains(got, "hush") {
				t.Errorf("the output has a password, or differs from %s:\n%s", file, diff)
			}
			again, err := migrate(t, result.text(), opts)
			if diff := gocmp.Diff(strings.Replace(result.text(), "      initContainers: null\n", "", 1), strings.Replace(again.text(), "      initContainers: null\n", "", 1)); err != nil || diff != "" {
				t.Errorf("the second migration: %v\n%s", err, diff)
			}
		})
	}
}

// deployment returns a Deployment with a Pod's spec, and then other documents.
func deployment(pod string, others ...string) string {
	const text = "kind: Deployment\napiVersion: apps/v1\nmetadata: {name: app}\nspec: {template: {spec: {%s}}}\n"
	return strings.Join(append([]string{fmt.Sprintf(text, pod)}, others...), "\n---\n")
}

// downloading returns a Deployment whose init container runs a script with the volume /scratch, which the application has at /data.
func downloading(script, env string) string {
	quoted, _ := json.Marshal(script)
	return deployment(fmt.Sprintf(`volumes: [{name: v, emptyDir: {}}], containers: [{name: app, args: [/data/x/m], volumeMounts: [{name: v, mountPath: /data}]}],
  initContainers: [{name: get, command: [/bin/sh, -ec], args: [%s], env: [%s], volumeMounts: [{name: v, mountPath: /scratch}]}]`, quoted, env),
		"apiVersion: v1\nkind: ConfigMap\nmetadata: {name: settings}\ndata: {model: o/from-map}")
}

// summary returns the sources, and what the last container runs and mounts.
func summary(t *testing.T, r Result) string {
	t.Helper()
	var parts []string
	for _, text := range r.Models {
		var md v1alpha1.ModelDistribution
		if err := yaml.UnmarshalStrict(text, &md); err != nil {
			t.Fatal(err)
		}
		source, _ := json.Marshal(md.Spec.ModelSource)
		parts = append(parts, strings.ReplaceAll(string(source), `"`, ""))
	}
	pod := podOf(t, r)
	for _, c := range pod.InitContainers {
		parts = append(parts, "init "+c.Name)
	}
	for _, v := range pod.Containers[len(pod.Containers)-1].VolumeMounts {
		parts = append(parts, strings.TrimSuffix(strings.TrimPrefix(v.Name, "shoal-")+":"+v.MountPath+":"+v.SubPath, ":"))
	}
	return strings.Join(parts, " ")
}

func podOf(t *testing.T, r Result) corev1.PodSpec {
	t.Helper()
	var d appsv1.Deployment
	if err := yaml.Unmarshal(r.Workload[0], &d); err != nil {
		t.Fatal(err)
	}
	return d.Spec.Template.Spec
}

func TestDownloads(t *testing.T) {
	const hf, whole, inFolder = "{huggingFace:{model:o/m}} ", "model:/data", "v:/data model:/data/m"
	for _, tc := range []struct{ script, env, want string }{
		{"hf download o/m --local-dir /scratch", "", hf + whole},
		{"pip install -q huggingface_hub && mkdir -p /scratch/m\nhuggingface-cli download o/m --local-dir=/scratch/m --quiet >/dev/null 2>&1", "", hf + inFolder},
		{`D=/scratch/m; if [ ! -f "$D/done" ]; then hf download "${MODEL}" --local-dir $D; touch $D/done; fi`, "{name: MODEL, value: o/m}", hf + inFolder},
		{"hf download $(MODEL) --local-dir ${DIR:-/scratch}", "{name: MODEL, valueFrom: {configMapKeyRef: {name: settings, key: model}}}", "{huggingFace:{model:o/from-map}} " + whole},
		{
			"hf download o/m --revision v2 --include '*.json' '*.safetensors' --exclude 'original/*' --local-dir /scratch",
			"{name: HF_ENDPOINT, value: 'https://hf-mirror.com'}, {name: HF_TOKEN, valueFrom: {secretKeyRef: {name: hf, key: token}}}",
			"{huggingFace:{model:o/m,revision:v2,endpoint:https://hf-mirror.com,secret:hf},include:[*.json,*.safetensors],exclude:[original/**]} " + whole,
		},
		{"hf download o/a --local-dir /scratch/a; hf download p/a --local-dir /scratch/b", "", "{huggingFace:{model:o/a}} {huggingFace:{model:p/a}} v:/data model-2:/data/b model:/data/a"},
		{"modelscope download --model o/m --local_dir /scratch", "", "{modelScope:{model:o/m}} " + whole},
		{`python3 -c "from modelscope import snapshot_download; snapshot_download('o/m', local_dir='/scratch')"`, "", "{modelScope:{model:o/m}} " + whole},
		{"git lfs install; cd /scratch; git clone --depth 1 https://oauth2:$TOKEN@www.modelscope.cn/o/m.git; cd m; git lfs pull", "", "{modelScope:{model:o/m}} " + inFolder},
		{
			"curl -fsSLo /scratch/a.gguf 'https://huggingface.co/o/m/resolve/main/q4/a.gguf?download=true'; wget -qP /scratch https://hf.co/o/m/resolve/main/q4/b.gguf", "",
			"{huggingFace:{model:o/m,revision:main},include:[q4/a.gguf,q4/b.gguf]} model:/data:q4",
		},
		{
			"ossutil cp -rf oss://bucket/x/m/ /scratch/m -e oss-cn-beijing-internal.aliyuncs.com -i $ID -k hush", "{name: ID, valueFrom: {secretKeyRef: {name: key, key: akId}}}",
			"{oss:{region:cn-beijing,bucket:bucket,endpoint:oss-cn-beijing-internal.aliyuncs.com,path:x/m,secret:key}} " + inFolder,
		},
		{
			"ossutil cp -r oss://bucket/m /scratch/x --region cn-hangzhou-finance -e oss-cn-hzfinance.aliyuncs.com", "",
			"{oss:{region:cn-hangzhou-finance,bucket:bucket,endpoint:oss-cn-hzfinance.aliyuncs.com,path:m}} v:/data model:/data/x/m",
		},
		{"ossutil64 cp -r oss://bucket/m /scratch/x --region cn-beijing", "", "{oss:{region:cn-beijing,bucket:bucket,path:m}} v:/data model:/data/x/m"},
		{
			"aws --endpoint-url http://minio:9000 s3 sync s3://bucket/m /scratch --exclude '*' --include '*.bin'", "{name: AWS_REGION, value: eu-west-1}",
			"{s3:{region:eu-west-1,bucket:bucket,endpoint:http://minio:9000,path:m},include:[*.bin]} " + whole,
		},
		{"aws s3 cp s3://bucket/m/a.gguf /scratch/", "", "{s3:{region:us-east-1,bucket:bucket,path:m},include:[a.gguf]} " + whole},
	} {
		result, err := migrate(t, downloading(tc.script, tc.env), Options{})
		if err != nil {
			t.Errorf("%s: %v: %q", tc.script, err, result.Notes)
		} else if got := summary(t, result); got != tc.want || strings.Contains(result.text(), "hush") {
			t.Errorf("%s:\n got %s\nwant %s", tc.script, got, tc.want)
		}
	}
}

// An init container that could do anything else stays, and the note quotes nothing of its script but names.
func TestUnclearDownloads(t *testing.T) {
	const get = "hf download o/m --local-dir /scratch"
	for script, want := range map[string]string{
		get + " && python convert.py --key hush":               "the program python is not known",
		get + "; echo hush > /scratch/config.json":             "it writes a file of its own",
		get + " --newer=hush":                                  "the option --newer is not known",
		get + "; hf download o/other --local-dir /scratch/in":  "two downloads of different sources",
		get + " --repo-type dataset":                           "something other than a model",
		get + " --include '[ab].bin'":                          "cannot have its patterns",
		"hf download $SECRET --local-dir /scratch":             "comes from a Secret",
		"hf download $(cat /hush) --local-dir /scratch":        "the program cat is not known",
		"hf download o/m --local-dir /tmp/m":                   "not known to be in a volume",
		"hf download o/m --local-dir m":                        "not known to be in a volume",
		"curl -o /scratch/m https://u:hush@example.com/m?hush": "not that of a model",
		"curl -o /scratch/m https://hf.co/o/m/resolve/main/x":  "under another name",
		"ossutil sync oss://bucket/m /scratch":                 "the region of its bucket",
		"if hush; then":                                        "not valid for bash",
		"A=x;" + strings.Repeat("A=$A$A;", 99) + get + "/$A":   "not known to be in a volume",
	} {
		result, err := migrate(t, downloading(script, "{name: SECRET, valueFrom: {secretKeyRef: {name: s, key: k}}}"), Options{})
		notes := strings.Join(result.Notes, "\n")
		if err == nil || !strings.Contains(notes, "not understood: the init container get") || !strings.Contains(notes, want) || strings.Contains(notes, "hush") {
			t.Errorf("%s: %v: %s", script, err, notes)
		}
	}
}

func TestServerArguments(t *testing.T) {
	const path, named = "/shoal/m-v1", " --served-model-name=o/m"
	for _, tc := range []struct{ container, source, want string }{
		{"image: vllm/vllm-openai, args: [--model, o/m, --port=80]", "huggingFace", "--model " + path + named + " --port=80"},
		{"image: vllm/vllm-openai, args: [o/m, --served_model_name, x]", "huggingFace", path + " --served_model_name x"},
		{"image: my/vllm, args: [vllm, serve, o/m]", "huggingFace", "vllm serve " + path + named},
		{"command: [python3, -m, vllm.entrypoints.openai.api_server, --model=o/m, --revision=v2]", "revision:v2", "python3 -m vllm.entrypoints.openai.api_server --model=" + path + named + " --revision=v2"},
		{"command: [vllm, serve, $(M)], env: [{name: M, value: o/m}, {name: VLLM_USE_MODELSCOPE, value: 'True'}]", "modelScope", "vllm serve " + path + named},
		{`command: [bash, -o, pipefail, -c, 'echo é; exec sglang serve --model-path "$(M)" | tee log'], env: [{name: M, value: o/m}]`, "huggingFace", "bash -o pipefail -c echo é; exec sglang serve --model-path " + path + named + " | tee log"},
		{"command: [vllm, serve, 's3://bucket/m']", "s3", "vllm serve " + path + " --served-model-name=s3://bucket/m"},
	} {
		result, err := migrate(t, deployment("containers: [{name: app, "+tc.container+"}]"), Options{})
		if err != nil {
			t.Fatalf("%s: %v: %q", tc.container, err, result.Notes)
		}
		c := podOf(t, result).Containers[0]
		if got := strings.Join(slices.Concat(c.Command, c.Args), " "); got != tc.want || !strings.Contains(summary(t, result), tc.source) {
			t.Errorf("%s:\n got %s, %s\nwant %s", tc.container, got, summary(t, result), tc.want)
		}
	}
}

func TestModelsInVolumes(t *testing.T) {
	const (
		nas    = "{name: v, persistentVolumeClaim: {claimName: nas}}"
		inline = "{name: v, csi: {driver: ossplugin.csi.alibabacloud.com, nodePublishSecretRef: {name: key}, volumeAttributes: {Bucket: bucket, url: oss-cn-beijing.aliyuncs.com}}}"
		flex   = "{name: v, flexVolume: {driver: alicloud/oss, options: {bucket: bucket, url: oss-cn-beijing.aliyuncs.com, path: /all}}}"
		oss    = "{oss:{region:cn-beijing,bucket:bucket,endpoint:oss-cn-beijing.aliyuncs.com,"
	)
	for _, tc := range []struct{ volume, mount, command, option, want string }{
		{nas, "/mnt", "vllm, serve, /mnt/a/m", "", "{pvc:{claimName:nas,path:a/m}} model:/mnt/a/m"},
		{nas, "/mnt, subPath: a", "vllm, serve, /mnt/m, --chat-template, /mnt/chat.jinja", "", "{pvc:{claimName:nas,path:a/m}} v:/mnt:a model:/mnt/m"},
		{nas, "/mnt", "vllm, serve, /mnt/m/q-00001-of-00002.gguf", "", "{pvc:{claimName:nas,path:m},include:[q-*-of-00002.gguf]} model:/mnt/m"},
		{inline, "/models, subPath: m", "tritonserver, --model-store, /models", "", oss + "path:m,secret:key}} model:/models"},
		{nas, "/m.xgb, subPath: a/m.xgb", "serve", "v", "{pvc:{claimName:nas,path:a},include:[m.xgb]} model:/m.xgb:m.xgb"},
		{flex, "/mnt", "tritonserver", "v", oss + "path:all}} model:/mnt"},
	} {
		pod := fmt.Sprintf("volumes: [%s], containers: [{name: app, command: [%s], volumeMounts: [{name: v, mountPath: %s}]}]", tc.volume, tc.command, tc.mount)
		result, err := migrate(t, deployment(pod), Options{Volume: tc.option})
		if err != nil {
			t.Errorf("%s: %v: %q", pod, err, result.Notes)
		} else if got := summary(t, result); got != tc.want {
			t.Errorf("%s:\n got %s\nwant %s", pod, got, tc.want)
		}
	}
}

func TestWhatCannotBeMigrated(t *testing.T) {
	server := deployment("containers: [{name: app, command: [vllm, serve, o/m]}]")
	data := deployment("volumes: [{name: v, persistentVolumeClaim: {claimName: data}}], containers: [{name: app, volumeMounts: [{name: v, mountPath: /data}]}]")
	for _, tc := range []struct {
		text string
		opts Options
		want string
	}{
		{data, Options{}, "found no model"},
		{data, Options{Volume: "w"}, "no container mounts a volume w"},
		{server, Options{Workload: "sts/app"}, "found no StatefulSet app"},
		{server, Options{Workload: "pod/app"}, "write deployment/NAME"},
		{"{apiVersion: leaderworkerset.x-k8s.io/v1, kind: LeaderWorkerSet, metadata: {name: app}}", Options{}, "other kinds are not supported"},
		{server, Options{Source: "https://example.com/m"}, "--source: the address does not begin with"},
		{server, Options{Registries: []string{"models"}}, "--registry: write HOST"},
		{server + "---\n" + server, Options{}, "has the Deployment app twice"},
		{server + "---\n" + strings.Replace(server, "name: app}", "name: other}", 1), Options{}, "name one, such as deployment/app or deployment/other"},
		{server + "---\n{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: m-v1}}", Options{}, "the claim m-v1 exists"},
		{deployment("containers: [{name: app, args: [8000]}]"), Options{}, `line 4: spec.template.spec.containers.args: expected string, got 8000`},
		{strings.Replace(server, "name: app, ", "name: app, volumeMounts: [null], ", 1), Options{}, "line 4: item 1 is empty"},
		{strings.Replace(data, "volumes: [", "volumes: [null, ", 1), Options{Volume: "v"}, "line 4: item 1 is empty"},
		{deployment(""), Options{}, "containers is missing"},
		{"a: b", Options{}, "line 1: the object has no kind"},
	} {
		if _, err := migrate(t, tc.text, tc.opts); err == nil || !strings.Contains(err.Error(), tc.want) {
			t.Errorf("got %v, want %q", err, tc.want)
		}
	}
}

// Wherever the init container and the application mount the volume, the application sees the model's files at the same paths.
func TestFilesKeepTheirPaths(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	folder := func() string { return strings.Repeat("/d", random.IntN(3)) }
	for range 200 {
		initSub, target, appSub := folder(), folder(), folder()
		text := deployment(fmt.Sprintf(`volumes: [{name: v, emptyDir: {}}],
  containers: [{name: app, volumeMounts: [{name: v, mountPath: /app, subPath: %q, readOnly: %t}]}],
  initContainers: [{name: get, command: [hf, download, o/m, --local-dir, /scratch%s], volumeMounts: [{name: v, mountPath: /scratch, subPath: %q}]}]`,
			strings.TrimPrefix(appSub, "/"), random.IntN(2) == 0, target, strings.TrimPrefix(initSub, "/")))
		result, err := migrate(t, text, Options{})
		if err != nil {
			t.Fatal(err, result.Notes)
		}
		const file = "/d/d/weights"
		pod := podOf(t, result)
		p, _ := placeOf(&pod.Containers[0], "/app"+strings.TrimPrefix(initSub+target+file, appSub))
		isBlocked := func(v corev1.VolumeMount) bool { return v.Name == "v" && v.ReadOnly }
		if p != (place{volumeName, file}) || slices.ContainsFunc(pod.Containers[0].VolumeMounts, isBlocked) {
			t.Fatalf("the application sees %v:\n%s\n%s", p, text, result.text())
		}
	}
}

func FuzzManifest(f *testing.F) {
	files, _ := filepath.Glob("testdata/*.yaml")
	for _, name := range files {
		text, _ := os.ReadFile(name)
		f.Add(string(text))
	}
	f.Fuzz(checkOutput)
}

func FuzzScript(f *testing.F) {
	f.Add(`export D=/scratch; for i in 1; do hf download "${M:-o/m}" --local-dir $D || curl -fLo $D/a https://hf.co/o/m/resolve/main/a; done`)
	f.Add("vllm serve o/m \\\n --port 80")
	f.Fuzz(func(t *testing.T, script string) {
		checkOutput(t, downloading(script, ""))
		quoted, _ := json.Marshal(script)
		checkOutput(t, deployment(fmt.Sprintf("containers: [{name: app, command: [sh, -c, %s]}]", quoted)))
	})
}

func checkOutput(t *testing.T, text string) {
	var opts Options
	if result, err := migrate(t, text, opts); proposed(t, result) != "" && err != nil {
		t.Errorf("the annotation is proposed despite an error: %v", err)
	}
	opts.Object.Clusters = []string{"a", "b"}
	if result, err := migrate(t, text, opts); err == nil && strings.Contains(string(Join(result.Models)), unknown) {
		t.Errorf("a ModelDistribution has an unknown value:\n%s", result.text())
	}
}

func TestLogins(t *testing.T) {
	const streams, byName = "--model=s3://models/m, --load-format=runai_streamer", "--model=o/m"
	const fromSecret = "{name: %s, valueFrom: {secretKeyRef: {name: login, key: %s}}}"
	const roleNote = "role of the ServiceAccount reader or of the node does not carry over"
	for name, tc := range map[string]struct{ args, env, note, secret string }{
		"a role":         {args: streams, note: roleNote},
		"a key":          {args: streams, env: fmt.Sprintf(fromSecret, "AWS_ACCESS_KEY_ID", "AWS_ACCESS_KEY_ID"), secret: "login"},
		"a public model": {args: byName},
		"HF_TOKEN":       {args: byName, env: fmt.Sprintf(fromSecret, "HF_TOKEN", "HF_TOKEN"), secret: "login"},
		"another key":    {args: byName, env: fmt.Sprintf(fromSecret, "HF_TOKEN", "password"), note: "key token or HF_TOKEN"},
	} {
		pod := fmt.Sprintf("serviceAccountName: reader, containers: [{name: c, image: vllm/vllm-openai, args: [%s], env: [%s]}]", tc.args, tc.env)
		result, err := migrate(t, deployment(pod), Options{})
		notes := strings.Join(result.Notes, "\n")
		if err != nil || !strings.Contains(notes, tc.note) || strings.Contains(notes, "--secret") != (tc.note != "") {
			t.Errorf("%s: %v, with the notes:\n%s", name, err, notes)
		} else if got := summary(t, result); strings.Contains(got, "secret:login") != (tc.secret != "") {
			t.Errorf("%s: %s", name, got)
		}
	}
}
