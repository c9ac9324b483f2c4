package modeluse

import (
	"fmt"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"sigs.k8s.io/yaml"
)

var withSidecars = Admission{Endpoint: Endpoint{Enabled: true}, Allows: func(Model) bool { return true }}

// admit admits a Pod twice, and checks that the second time changes nothing. The text has the Pod and the warnings, or
// the error.
func admit(t *testing.T, a Admission, annotation, spec string) (_ *corev1.Pod, text string) {
	t.Helper()
	pod := &corev1.Pod{}
	pod.Annotations = map[string]string{Annotation: annotation}
	if err := yaml.UnmarshalStrict([]byte(spec), &pod.Spec); err != nil {
		t.Fatal(err)
	}
	once := func(pod *corev1.Pod) ([]string, error) {
		notes := a.AddModels(pod)
		models, err := OfPod(pod.Annotations)
		if err != nil {
			t.Fatal(err)
		}
		warnings, err := a.Inject(&pod.Spec, models)
		return append(notes, warnings...), err
	}
	warnings, err := once(pod)
	if err != nil {
		return pod, "refused: " + err.Error()
	}
	again := pod.DeepCopy()
	if _, err := once(again); err != nil || !reflect.DeepEqual(again, pod) {
		t.Errorf("the second call gives %v:\n%s", err, describe(&again.Spec))
	}
	return pod, fmt.Sprintf("added [%s]\n%s%s", pod.Annotations[AddedAnnotation], describe(&pod.Spec), strings.Join(warnings, "\n"))
}

func checkWords(t *testing.T, got string, wanted, not []string) {
	t.Helper()
	for i, words := range slices.Concat(wanted, not) {
		if want := i < len(wanted); strings.Contains(got, words) != want {
			t.Errorf("%q should be there: %t, in:\n%s", words, want, got)
		}
	}
}

func TestEndpoint(t *testing.T) {
	const online, first = "hf://a/b online=true", "shoal-huggingface-7090 "
	const runs = "runs [/.shoal/program/shoal hub-endpoint --port=7090 "
	for _, c := range []struct {
		name, annotation, pod string
		want, not             []string
	}{
		{"offline", "hf://a/b", "containers: [{name: s}]", nil, []string{"huggingface-", "HF_ENDPOINT"}},
		{"ModelScope is never offline", "modelscope://a/b.1", "containers: [{name: s, env: [{name: MODELSCOPE_DOMAIN, value: www.modelscope.cn}]}]", []string{
			"shoal-modelscope-7090 " + runs + "--cache=/shoal/modelscope --link --modelscope a/b.1=https://modelscope.cn]\n",
			"7090 /shoal/modelscope/models/a--b.1<-models/a--b.1\n", "7090 MODELSCOPE_DOMAIN=www.modelscope.cn\n",
			"s MODELSCOPE_ENDPOINT=http://127.0.0.1:7090\n", "s /shoal/modelscope/models/a<-s/shoal/modelscope/models/a in shoal-hub-downloads",
		}, []string{"huggingface-", "HF_ENDPOINT", "may ask"}},
		{"an engine that asks nobody", "modelscope://a/b", "containers: [{name: s, command: [vllm, serve, a/b]}, {name: t}]", nil, []string{"modelscope-"}},
		{"both hubs", online + " modelscope://a/b", "containers: [{name: s, env: [{name: HTTP_PROXY, value: p}]}]", []string{
			"s HF_ENDPOINT=http://127.0.0.1:7090\n", "s MODELSCOPE_ENDPOINT=http://127.0.0.1:7091\n", "shoal-modelscope-7091 HTTP_PROXY=p\n",
		}, []string{"7091 HF_", "7091 NO_PROXY", "7090 MODELSCOPE_"}},
		{
			"ModelScope and the host's network", "modelscope://a/b", "hostNetwork: true\ncontainers: [{name: s}]",
			[]string{"may ask ModelScope for a/b", "with hostNetwork"},
			[]string{"modelscope-", "onlineEndpoint"},
		},
		{"offline by its own variable", online, "containers: [{name: s, env: [{name: HF_HUB_OFFLINE, value: '1'}]}]", nil, []string{"huggingface-"}},
		{"online", online + " hf://c/d s3://bucket/e", "initContainers: [{name: i}]\ncontainers: [{name: s}, {name: istio-proxy}]", []string{
			first + runs + "--cache=/shoal/huggingface --link a/b=https://huggingface.co c/d=https://huggingface.co]\n",
			first + "/shoal/huggingface<-i/shoal/huggingface in shoal-hub-downloads\n", first + "/shoal/huggingface/models--c--d<-models--c--d\n",
			"7090 /.shoal/program<- in shoal-program\ni runs", "i HF_ENDPOINT=http://127.0.0.1:7090\n", "s HF_ENDPOINT=http://127.0.0.1:7091\n",
		}, []string{"7092", "PROXY", first + "HF_"}},
		{
			"after init containers that do not need it", online + " container=s", "initContainers: [{name: i}]\ncontainers: [{name: s}]",
			[]string{"i runs []\n" + first + "runs"},
			[]string{"i HF_ENDPOINT"},
		},
		{
			"each token goes to its own hub", online + " endpoint=own container=s " + online + " container=t",
			"containers: [{name: s, env: [{name: HF_ENDPOINT, value: 'https://own'}]}, {name: t}]",
			[]string{first + "HF_ENDPOINT=https://own\n", "a/b=https://own]", "s HF_ENDPOINT=http://127.0.0.1:7090", "t HF_ENDPOINT=http://127.0.0.1:7091"},
			[]string{"s HF_ENDPOINT=https", "7091 HF_ENDPOINT"},
		},
		{"a port in use", online, "containers: [{name: s, ports: [{containerPort: 7090}]}]", []string{"--port=7091"}, nil},
		{
			"a proxy", online, "containers: [{name: s, env: [{name: HTTP_PROXY, value: p}, {name: NO_PROXY, value: .svc}, {name: HF_TOKEN, value: t}]}]",
			[]string{first + "HTTP_PROXY=p\n" + first + "NO_PROXY=.svc\n", "--past-proxy", "s NO_PROXY=.svc,127.0.0.1\n", "s no_proxy=$(NO_PROXY),127.0.0.1\n"},
			[]string{first + "HF_TOKEN"},
		},
		{
			"a proxy that admission cannot see", online, "containers: [{name: s, envFrom: [{configMapRef: {name: c}}]}]",
			[]string{"s NO_PROXY=$(NO_PROXY),$(no_proxy),127.0.0.1\n"},
			nil,
		},
		{
			"authorities", online, `containers: [{name: s, env: [{name: SSL_CERT_FILE, value: /ca/a.pem}], volumeMounts: [
  {name: ca, mountPath: /ca}, {name: system, mountPath: /etc/ssl/certs/b.pem, subPath: b}]}]`,
			[]string{first + "SSL_CERT_FILE=/ca/a.pem", first + "/ca<- in ca", first + "/etc/ssl/certs/b.pem<-b in system"},
			nil,
		},
		{
			"the host's network", online, "hostNetwork: true\ncontainers: [{name: s}]",
			[]string{"with hostNetwork", "$(SHOAL_MODEL)"},
			[]string{"huggingface-", "HF_ENDPOINT"},
		},
		{
			"variables that refer to others", online, `containers: [{name: s, volumeMounts: [{name: v, mountPath: /v, subPathExpr: $(POD)}],
  env: [{name: POD, value: p}, {name: HOST, valueFrom: {}}, {name: HUB, value: $(HOST)}, {name: HF_ENDPOINT, value: $(HUB)}]}]`,
			[]string{first + "POD=p\n" + first + "HOST=\n" + first + "HUB=$(HOST)\n" + first + "HF_ENDPOINT=$(HUB)\n", "cannot compare that with its HF_ENDPOINT"},
			nil,
		},
		{
			"a cache that covers a folder of the image", online, "containers: [{name: s, env: [{name: HF_HOME, value: /h}, {name: HF_HUB_CACHE, value: /h/hub}]}]",
			[]string{"--cache=/.shoal/covering/h/hub --link --covered=/h a/b", first + "/.shoal/covering/h/hub/models--a--b<-", first + "HF_HOME=/h"},
			[]string{first + "/h", first + "HF_HUB_CACHE"},
		},
		{
			"nothing is copied into a volume below a covered folder", online,
			"containers: [{name: s, env: [{name: HF_HOME, value: /h}, {name: HF_HUB_CACHE, value: /h/hub}], volumeMounts: [{name: v, mountPath: /h/hub}]}]",
			[]string{"--cache=/.shoal/covering/h/hub --covered=/h a/b", first + "/.shoal/covering/h/hub/models--a--b<-"},
			[]string{"covering/h/hub<- in v"},
		},
		{
			"a cache in a volume gets no links", online, "containers: [{name: s, env: [{name: HF_HUB_CACHE, value: /c}], volumeMounts: [{name: v, mountPath: /c}]}]",
			[]string{"--cache=/c a/b"},
			nil,
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			_, got := admit(t, withSidecars, c.annotation, c.pod)
			checkWords(t, got, c.want, append(c.not, "refused"))
		})
	}
}

func TestEndpointIsOffOrImpossible(t *testing.T) {
	for warned, e := range map[string]Endpoint{"": {}, "needs Kubernetes 1.29": {Enabled: true, NoSidecars: true}} {
		pod, text := admit(t, Admission{Endpoint: e}, "hf://a/b online=true", "containers: [{name: s}]")
		if len(pod.Spec.InitContainers) > 0 || !strings.Contains(text, warned) || strings.Contains(text, anyWarning) == (warned == "") {
			t.Errorf("%+v: %s", e, text)
		}
	}
}

func TestSidecarKeepsTheClassOfService(t *testing.T) {
	memory := corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("128Mi")}
	small := corev1.ResourceList{corev1.ResourceCPU: resource.MustParse("100m"), corev1.ResourceMemory: *memory.Memory()}
	for spec, want := range map[string]corev1.ResourceRequirements{
		"containers: [{name: s}]": {},
		"containers: [{name: s, resources: {limits: {nvidia.com/gpu: 1}}}]":                       {},
		"containers: [{name: s, resources: {requests: {cpu: 8}}}]":                                {Requests: small, Limits: memory},
		"containers: [{name: s, resources: {limits: {cpu: 8, memory: 9Gi}}}]":                     {Requests: small, Limits: small},
		"resources: {limits: {cpu: 8}}\ncontainers: [{name: s, resources: {requests: {cpu: 8}}}]": {},
	} {
		pod, _ := admit(t, Admission{Endpoint: Endpoint{Enabled: true, Resources: small}}, "hf://a/b online=true", spec)
		if got := pod.Spec.InitContainers[0].Resources; !reflect.DeepEqual(got, want) {
			t.Errorf("%s: %v", spec, got)
		}
	}
}

func TestSidecarHasTheImageButNoRights(t *testing.T) {
	pod, _ := admit(t, withSidecars, "hf://a/b online=true", `containers: [{name: s, image: own, envFrom: [{configMapRef: {name: hub}}],
  volumeMounts: [{name: v, mountPath: /v, mountPropagation: Bidirectional}], securityContext: {privileged: true, runAsUser: 5}}]`)
	sidecar := pod.Spec.InitContainers[0]
	want := &corev1.SecurityContext{
		RunAsUser: new(int64(5)), AllowPrivilegeEscalation: new(false), ReadOnlyRootFilesystem: new(true),
		Capabilities: &corev1.Capabilities{Drop: []corev1.Capability{"ALL"}},
	}
	if !reflect.DeepEqual(sidecar.SecurityContext, want) || sidecar.VolumeMounts[0].MountPropagation != nil {
		t.Errorf("it has rights: %+v", sidecar)
	}
	if sidecar.Image != "own" || len(sidecar.EnvFrom) != 1 || len(pod.Spec.ImagePullSecrets) > 0 {
		t.Errorf("%+v", pod.Spec)
	}
}

func TestProxyOfImage(t *testing.T) {
	for variables, isRefused := range map[string]bool{
		"": false, "HTTPS_PROXY=p": false, "HTTP_PROXY=p": true, "all_proxy=p&NO_PROXY=localhost": true,
		"http_proxy=p&no_proxy=localhost, 127.0.0.1": false, "HTTP_PROXY=p&NO_PROXY=*": false,
	} {
		values, _ := url.ParseQuery(variables)
		if err := CheckProxy(values.Get); (err != nil) != isRefused {
			t.Errorf("%s: %v", variables, err)
		}
	}
}
