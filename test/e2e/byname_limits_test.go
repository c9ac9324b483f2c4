package e2e

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/testkit/modelhubtest"
)

// TestModelByNameLimits: the operator decides which models Pods get, and Pods hear why they get none.
func TestModelByNameLimits(t *testing.T) {
	if !full {
		t.Skip("run make e2e-full")
	}
	overlap(t)
	u := newFirstUser(t, 1)
	u.prepare()
	importReader(t, u.cluster.Nodes...)
	gated, bucket := newModel("gated", 1<<20), newSample(t, 1<<18, nil)
	u.hub.Commit("Acme/Gated", gated.files)
	u.hub.Restrict("Acme/Gated", modelhubtest.Gated)
	u.hub.Commit("Acme/Large", map[string][]byte{"large.safetensors": make([]byte, 9<<20)})
	for _, name := range []string{"other", "closed"} {
		u.run("kubectl", "create", "namespace", name)
		u.run("kubectl", "label", "namespace", name, "shoal.dev/models=true") // this allows no annotation
	}
	u.run("kubectl", "create", "secret", "generic", "hf", "--from-literal=token="+modelhubtest.Token)
	u.run("kubectl", "create", "secret", "generic", "access", "--from-literal=akId="+accessKey, "--from-literal=akSecret="+accessSecret)
	// waits creates a Pod that keeps running if it can, and waits for an Event.
	waits := func(namespace, name, annotation string, words ...string) *corev1.Pod {
		t.Helper()
		pod := annotated(namespace, name, annotation)
		pod.Spec.Containers[0].Args = []string{"serve"}
		create(t, u.client, pod)
		if len(words) > 0 {
			hears(t, u.client, pod, words...)
		}
		return pod
	}
	models := func() string { return u.run("kubectl", "get", "mdist", "--all-namespaces", "--output=name") }

	u.install(map[string]any{
		"hub":    map[string]any{"packer": "job", "reach": map[string]string{"oss-cn-hangzhou.aliyuncs.com": bucket.reach[ossHost]}},
		"byName": map[string]any{"namespaces": []string{}, "enforce": false},
	})
	early := waits("default", "early", "hf://Acme/Early", "does not serve", "byName.namespaces")
	u.upgrade(map[string]any{"byName": map[string]any{
		"namespaces": []string{"default", "other"}, "models": []string{"hf://Acme/*", "modelscope://Acme/*", "oss://" + sampleBucket + "/*"},
		"maxSize": "8Mi", "maxModels": 3, "idleTime": "5s", "maxIdleModels": 0,
		"huggingFaceEndpoint": u.hub.HuggingFace, "modelScopeEndpoint": u.hub.ModelScope,
	}})
	u.awaitAdmission()
	hears(t, u.client, early, "is not mounted", "Create the Pod again")

	awaitPod(t, u.client, waits("closed", "closed", "hf://Acme/Gated", "in the namespace closed"), false)
	_, err := u.tryPod(annotated("default", "outside", "hf://Other/Model"))
	u.expect(fmt.Sprint(err), "hf://Other/Model is not allowed", "byName.models")
	if made := models(); made != "" {
		t.Errorf("refused Pods have made %s", made)
	}

	waits("other", "large", "hf://Acme/Large", "has 9MiB", "8MiB", "byName.maxSize")
	waits("other", "unknown", "hf://Acme/Unknown", "no such model")
	first := waits("default", "first", "hf://Acme/Gated", "gated", "secret=NAME")
	gated.reads(t, u.client, annotated("default", "with-token", "hf://Acme/Gated secret=hf"))
	awaitPod(t, u.client, first, false)
	gated.reads(t, u.client, annotated("default", "modelscope", "modelscope://Acme/Gated secret=hf"))
	bucket.reads(t, u.client, annotated("default", "bucket", "oss://"+sampleBucket+"/"+sampleFolder+" region=cn-hangzhou secret=access"))

	// The node and the registry have the gated model now. Another namespace gets it neither by its name, nor by the name
	// of the Secret, nor by its image, nor if somebody offers the claim.
	name := claimOfHubModel("Acme/Gated")
	waits("other", "by-name", "hf://Acme/Gated", "gated", "secret=NAME")
	waits("other", "by-secret", "hf://Acme/Gated secret=hf", "Secret hf", "other")
	byImage := reader("by-image", "", inline(u.field(name, "builtInImage"), ""))
	byImage.Namespace = "other"
	create(t, u.client, byImage)
	hears(t, u.client, byImage, builtin.Host, "failed")
	u.run("kubectl", "patch", "mdist", name, "--type=merge", `--patch={"spec":{"targets":{"clusters":{"namespaces":["other"]}}}}`)
	u.awaitCondition(name, "Ready", "False", "other")
	waits("other", "fourth", "hf://Acme/Fourth", "only 3 models", "byName.maxModels")
	if got := u.run("kubectl", "get", "pvc", "--namespace=other", "--output=name"); got != "" || u.hub.Sent("large.safetensors") != 0 {
		t.Errorf("the other namespace has %q, and the hub has sent %d bytes of the large model", got, u.hub.Sent("large.safetensors"))
	}

	// Without byName.enforce, and while Shoal is down, Pods start as they are.
	u.run("kubectl", "--namespace", shoalNS, "scale", "deployment/shoal-controller", "deployment/shoal-standby", "--replicas=0")
	u.await(func() error { _, err := u.tryPod(annotated("default", "probe", "wrong")); return err })
	run(t, u.client, appPod("plain", readerImage, "", "serve"), false)
	missed := awaitPod(t, u.client, waits("default", "missed", "hf://Acme/Missed"), false)
	u.run("kubectl", "--namespace", shoalNS, "scale", "deployment/shoal-controller", "deployment/shoal-standby", "--replicas=1")
	hears(t, u.client, missed, "is not mounted")

	// Finished Pods keep no model. A person's model needs no Pod.
	u.run("bin/shoal", "distribute", newModel("own", 1<<10).folder(t, "own"))
	remain := func(names ...string) {
		t.Helper()
		u.await(func() error {
			if left := models(); len(strings.Fields(left)) != len(names) || !containsAll(left, names) {
				return fmt.Errorf("want %q, got %s", names, left)
			}
			return nil
		})
	}
	u.run("kubectl", "delete", "pods", "--namespace=other", "--selector=!shoal.dev/pack")
	remain("own-v1", name)
	u.run("kubectl", "delete", "pod", first.Name)
	remain("own-v1")
	u.awaitStored(0, 1<<20)
	gated.reads(t, u.client, annotated("default", "again", "hf://Acme/Gated secret=hf"))
}
