package e2e

import (
	"context"
	"errors"
	"fmt"
	"path"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/internal/testkit/osstest"
	"github.com/shoal-project/shoal/internal/testkit/signaturetest"
	"github.com/shoal-project/shoal/test/cluster"
)

// signedFleet is a hub and a member, each with one node and a private registry. In both, the namespace default enforces
// signatures, trial warns, and open has no rule. The hub signs the bucket's folder released for the namespace default.
type signedFleet struct {
	t           *testing.T
	hub, member *installation
	services    *sample
	cosign      realCosign
	publisher   *signaturetest.Key // signs model.sig
}

func newSignedFleet(t *testing.T, cosign string) signedFleet {
	t.Helper()
	w := newWorld(t)
	one, hubClient := addCluster(t, w, "one", 1)
	two, memberClient := addCluster(t, w, "two", 1)
	f := signedFleet{
		t: t, hub: newInstallation(t, one, hubClient), member: newInstallation(t, two, memberClient),
		services:  newSample(t, 1, nil),
		cosign:    newCosign(t, cosign, "team", "hub", "retired", "stranger"),
		publisher: signaturetest.NewKey(t),
	}
	f.hub.programs = []string{filepath.Dir(cosign)}
	f.hub.env = append(f.cosign.env(), "XDG_CACHE_HOME="+t.TempDir())
	importReader(t, one.Nodes[0], two.Nodes[0])
	for i, host := range map[*installation]string{f.hub: hangzhouHost, f.member: beijingHost} {
		i.prepare()
		cloudKeys(i)
		for _, namespace := range []string{"default", "trial", "open"} {
			i.apply(fmt.Sprintf(`{apiVersion: v1, kind: Namespace, metadata: {name: %s}}
---
{apiVersion: v1, kind: Secret, metadata: {name: access, namespace: %[1]s}, stringData: {akId: %s, akSecret: %s}}
---
{apiVersion: v1, kind: Secret, metadata: {name: login, namespace: %[1]s}, type: kubernetes.io/dockerconfigjson,
  stringData: {.dockerconfigjson: %[4]q}}`,
				namespace, accessKey, accessSecret, dockerConfig(host, pushUser, pushPassword)))
		}
	}
	f.hub.run("kubectl", "create", "secret", "generic", "hub-key", "--namespace", shoalNS,
		"--from-file=cosign.key="+f.cosign.path("hub.key"), "--from-literal=cosign.password="+cosignPassword)
	reach, rules := map[string]any{"reach": f.services.reach}, f.rules("team", "hub", "retired")
	f.hub.install(map[string]any{
		"cluster": map[string]any{"name": "one", "region": "cn-hangzhou"}, "hub": reach, "mirror": reach,
		"signatures": map[string]any{"rules": rules, "signing": map[string]any{
			"keySecret": "hub-key", "namespaces": []string{"default"},
			"sources": []string{"oss://" + sampleBucket + "/released/*"},
		}},
	})
	f.member.install(map[string]any{
		"cluster": map[string]any{"name": "two"}, "hub": map[string]any{"enabled": false}, "mirror": reach,
		"signatures": map[string]any{"rules": rules},
	})
	f.hub.run("env", "KUBECONFIG="+joinContexts(t, map[string]*cluster.Cluster{"one": one, "two": two}),
		"bin/shoal", "cluster", "add", "two", "--context=two", "--hub-context=one", "--region=cn-beijing")
	return f
}

// rules returns the value signatures.rules, with the publisher's key and these of cosign.
func (f signedFleet) rules(names ...string) []map[string]any {
	keys := []string{f.publisher.Public}
	for _, name := range names {
		keys = append(keys, f.cosign.publicKey(f.t, name))
	}
	return []map[string]any{
		{"namespaces": []string{"default"}, "keys": keys},
		{"namespaces": []string{"trial"}, "keys": keys, "mode": "warn"},
	}
}

// in returns the same fleet for a subtest.
func (f signedFleet) in(t *testing.T) signedFleet {
	hub, member := *f.hub, *f.member
	hub.t, member.t = t, t
	f.t, f.hub, f.member = t, &hub, &member
	return f
}

// fleetModel is a model that has reached both registries.
type fleetModel struct {
	*sample
	namespace, name string
	packed, copied  storedImage
}

// reference returns its image in the member's registry.
func (m fleetModel) reference() string {
	return beijingHost + "/copied/" + m.name + "@" + m.copied.Digest.String()
}

// distribute brings a new model to the namespace default of the member. The hub does not sign it.
func (f signedFleet) distribute(name string) fleetModel {
	f.t.Helper()
	return f.distributeFolder("default", "drafts/"+name, newModel(name, 1<<10))
}

// distributeFolder puts files into a folder of the bucket, and waits until the member has a claim of that name.
func (f signedFleet) distributeFolder(namespace, folder string, files *sample) fleetModel {
	f.t.Helper()
	for name, content := range files.files {
		f.services.oss.Put(sampleBucket, folder+"/"+name, osstest.Bytes(content))
	}
	name := path.Base(folder)
	f.hub.apply(fmt.Sprintf(`apiVersion: ack.alibabacloud.com/v1alpha1
kind: ModelDistribution
metadata: {namespace: %s, name: %s}
spec:
  modelName: %[2]s
  modelVersion: v1
  modelSource:
    oss: {region: cn-hangzhou, bucket: %s, endpoint: %s, path: /%s, secret: access}
  targets:
    registries:
    - namespace: packed
      secret: login
      options: {type: ACR, instanceId: cri-xxxxx, instanceName: model-distribution, region: cn-hangzhou}
    - namespace: copied
      options: {type: ACR, instanceId: cri-xxxxx, instanceName: model-distribution, region: cn-beijing}
    clusters: {names: [two]}
`, namespace, name, sampleBucket, ossHost, folder))
	f.hub.await(func() error {
		_, err := f.member.client.CoreV1().PersistentVolumeClaims(namespace).Get(within(f.t), name, metav1.GetOptions{})
		return err
	})
	return fleetModel{files, namespace, name, f.image(hangzhouHost, "packed/"+name), f.image(beijingHost, "copied/"+name)}
}

func (f signedFleet) image(host, name string) storedImage {
	f.t.Helper()
	address := &cluster.Registry{Host: strings.TrimPrefix(f.services.reach[host], "http://")}
	image := storedImage{repo: repository(f.t, address, name, pushUser, pushPassword)}
	must(f.t, until(within(f.t), func(ctx context.Context) (err error) {
		image.Descriptor, err = image.repo.Resolve(ctx, "v1")
		return err
	}))
	return image
}

// awaitAttachment waits until the hub has copied a signature or an attestation to the member's registry.
func (f signedFleet) awaitAttachment(m fleetModel) {
	f.t.Helper()
	f.hub.await(func() error {
		if !m.copied.hasAttachment(f.t) {
			return errors.New("the member's registry has nothing for " + m.name)
		}
		return nil
	})
}

// signed is like distribute, and signs the model.
func (f signedFleet) signed(name, key string, form cosignForm) fleetModel {
	f.t.Helper()
	m := f.distribute(name)
	f.cosign.sign(f.t, m.packed, key, form)
	f.awaitAttachment(m)
	return m
}

// pod returns a reader for the member's node. The scheduler holds it back until its claim is bound.
func (f signedFleet) pod(namespace, name string, volume corev1.VolumeSource) *corev1.Pod {
	pod := reader(name, "", volume)
	pod.Namespace = namespace
	return pod
}

// starts checks that a Pod reads the model's claim.
func (f signedFleet) starts(m fleetModel, pod string) {
	f.t.Helper()
	m.reads(f.t, f.member.client, f.pod(m.namespace, pod, claim(m.name)))
}

// refuses checks that the driver refuses a Pod's volume, and names the cause.
func (f signedFleet) refuses(pod string, volume corev1.VolumeSource, cause ...string) {
	f.t.Helper()
	never(f.t, f.member.client, f.pod("default", pod, volume), append(cause, "MountVolume.SetUp failed")...)
}

// awaitStatus waits until the hub's status of a model has the words.
func (f signedFleet) awaitStatus(m fleetModel, words ...string) {
	f.t.Helper()
	object := "/apis/ack.alibabacloud.com/v1alpha1/namespaces/" + m.namespace + "/modeldistributions/" + m.name
	f.hub.await(func() error {
		raw, err := f.hub.client.CoreV1().RESTClient().Get().AbsPath(object).DoRaw(within(f.t))
		if _, status, _ := strings.Cut(string(raw), `"status":`); err == nil && !containsAll(status, words) {
			return fmt.Errorf("want %q in the status of %s: %s", words, m.name, status)
		}
		return err
	})
}
