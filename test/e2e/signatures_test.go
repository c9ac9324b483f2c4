package e2e

import (
	"crypto/sha256"
	"fmt"
	"net/http"
	"os"
	"strings"
	"sync"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/shoal-project/shoal/internal/testkit/registryserver"
)

// TestSignedModels: under an enforced policy, Pods start only with signed models. The real cosign signs in the hub's
// registry, and the Pods run in a second cluster with its own registry.
func TestSignedModels(t *testing.T) {
	cosign := os.Getenv("SHOAL_COSIGN")
	if cosign == "" {
		t.Skip("SHOAL_COSIGN is not set: run make e2e-signatures")
	}
	overlap(t)
	f := newSignedFleet(t, cosign)
	var cases sync.WaitGroup
	for name, test := range map[string]func(signedFleet){
		"SignedByHub":  signedFleet.testSignedByHub,
		"Unsigned":     signedFleet.testUnsigned,
		"Tracker":      signedFleet.testTracker,
		"ImageVolume":  signedFleet.testImageVolume,
		"ModelSig":     signedFleet.testModelSig,
		"WarningsOnly": signedFleet.testWarningsOnly,
	} {
		cases.Go(func() { t.Run(name, func(t *testing.T) { test(f.in(t)) }) })
	}
	for name, test := range map[string]func(signedFleet, cosignForm){
		"SignedLater":     signedFleet.testSignedLater,
		"AnotherKey":      signedFleet.testAnotherKey,
		"AnotherDigest":   signedFleet.testAnotherDigest,
		"Attestation":     signedFleet.testAttestation,
		"BuiltInRegistry": signedFleet.testBuiltInRegistry,
	} {
		for _, form := range []cosignForm{asBundle, asTag} {
			cases.Go(func() { t.Run(name+"-"+string(form), func(t *testing.T) { test(f.in(t), form) }) })
		}
	}
	cases.Wait()
	// These two disturb the whole member.
	t.Run("RemovedKey", func(t *testing.T) { f.in(t).testRemovedKey() })
	t.Run("Outage", func(t *testing.T) { f.in(t).testOutage() })
}

// testSignedLater: status and Events say how to sign, and the same Pod starts afterwards.
func (f signedFleet) testSignedLater(form cosignForm) {
	m := f.distribute("later-" + string(form))
	pod := f.member.create(f.pod("default", m.name, claim(m.name)))
	command := "shoal sign " + m.name
	hears(f.t, f.member.client, pod, "has no signature", command)
	f.hub.awaitCondition(m.name, "Signed", "False", "has no signature", command)

	f.cosign.sign(f.t, m.packed, "team", form)
	f.awaitAttachment(m)
	m.awaitReader(f.t, f.member.client, pod)
	f.hub.awaitCondition(m.name, "Signed", "True")
	f.cosign.verify(f.t, m.copied, "team")
}

// testSignedByHub: cosign and the node accept the hub's signature. Other sources and namespaces get none.
func (f signedFleet) testSignedByHub() {
	otherSource := f.distributeFolder("default", "released-not/source", newModel("source", 1<<10))
	otherNamespace := f.distributeFolder("open", "released/namespace", newModel("namespace", 1<<10))
	m := f.distributeFolder("default", "released/listed", newModel("listed", 1<<10))
	f.awaitAttachment(m)
	f.cosign.verify(f.t, m.packed, "hub")
	f.cosign.verify(f.t, m.copied, "hub")
	// The inline volume comes first, so that the node has to read the signature with the Pod's login.
	m.reads(f.t, f.member.client, f.pod("default", "listed-inline", inline(m.reference(), "login")))
	f.starts(m, "listed")

	f.starts(otherNamespace, "no-rule")
	for _, unlisted := range []fleetModel{otherSource, otherNamespace} {
		if unlisted.packed.hasAttachment(f.t) {
			f.t.Errorf("the hub has signed a model whose %s is not listed", unlisted.name)
		}
	}
}

// testUnsigned: a model stays refused after a namespace without a rule has brought it to the node.
func (f signedFleet) testUnsigned() {
	m := f.distribute("unsigned")
	volume := inline(m.reference(), "login")
	f.refuses("unsigned-inline", volume, "has no signature", "cosign sign")
	m.reads(f.t, f.member.client, f.pod("open", "unsigned", volume))
	f.refuses("unsigned-on-node", volume, "has no signature")
	f.refuses("unsigned-claim", claim(m.name), "has no signature")
}

func (f signedFleet) testAnotherKey(form cosignForm) {
	m := f.signed("stranger-"+string(form), "stranger", form)
	f.refuses(m.name, claim(m.name), "another key")
}

func (f signedFleet) testAnotherDigest(form cosignForm) {
	genuine, m := f.distribute("genuine-"+string(form)), f.distribute("swapped-"+string(form))
	f.cosign.sign(f.t, genuine.packed, "team", form)
	m.copied.attachSignatureOf(f.t, genuine.packed, form)
	f.refuses(m.name, claim(m.name), "another digest")
}

func (f signedFleet) testAttestation(form cosignForm) {
	m := f.distribute("sbom-" + string(form))
	f.cosign.attest(f.t, m.packed, "team", form)
	f.awaitStatus(m, "attestation")
	if form == asTag { // the hub does not copy a tag sha256-HEX.att that appears later
		f.cosign.attest(f.t, m.copied, "team", form)
	}
	f.awaitAttachment(m)
	f.refuses(m.name, claim(m.name), "attestation")
}

// testTracker: the PersistentVolume names a signed image, but the tracker names an unsigned one for its model.
func (f signedFleet) testTracker() {
	chosen, named := f.distribute("chosen"), f.signed("named", "team", asBundle)
	f.starts(named, "named")
	f.member.apply(fmt.Sprintf(`{apiVersion: v1, kind: PersistentVolume, metadata: {name: misled}, spec: {
  capacity: {storage: 1Gi}, accessModes: [ReadOnlyMany], claimRef: {namespace: default, name: misled},
  csi: {driver: csi.shoal.dev, volumeHandle: misled, readOnly: true, volumeAttributes: {model: default.%s, image: %q}}}}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: misled}, spec: {
  accessModes: [ReadOnlyMany], storageClassName: "", volumeName: misled, resources: {requests: {storage: 1Gi}}}}`,
		chosen.name, named.reference()))
	f.refuses("misled", claim("misled"), "has no signature")
}

func (f signedFleet) testImageVolume() {
	volume := imageOf(readerImage, corev1.PullNever)
	_, err := f.member.tryPod(f.pod("default", "image", volume))
	f.member.expect(fmt.Sprint(err), "cannot check", "image volume", "claim")
	_, err = f.member.tryPod(f.pod("open", "image", volume))
	must(f.t, err)
}

// testBuiltInRegistry: shoal distribute and a Pod wait until shoal sign has run.
func (f signedFleet) testBuiltInRegistry(form cosignForm) {
	name := "upload-" + string(form)
	m, object := newModel(name, 1<<10), name+"-v1"
	var said strings.Builder
	distribute := f.hub.command(f.t.Context(), "bin/shoal", "distribute", m.folder(f.t, name),
		"--clusters=one", "--timeout=6m")
	distribute.Stdout, distribute.Stderr = &said, &said
	must(f.t, distribute.Start())
	ended := sync.OnceValue(distribute.Wait)
	f.t.Cleanup(func() { f.t.Log(ended(), said.String()) })
	pod := f.hub.create(reader(name, "", claim(object)))
	hears(f.t, f.hub.client, pod, "has no signature", "shoal sign "+object)
	sign := []string{"bin/shoal", "sign", object, "-n", "default", "--"}
	f.t.Log(f.hub.run(append(sign, f.cosign.signingFlags("team", form)...)...))
	m.awaitReader(f.t, f.hub.client, pod)
	must(f.t, ended())
	f.hub.expect(said.String(), "shoal sign "+object)
}

// withModelSig returns a model whose files the publisher has signed.
func (f signedFleet) withModelSig(name string) *sample {
	m := newModel(name, 1<<20)
	m.files["model.sig"] = f.publisher.ModelSig(f.t, m.files)
	return m
}

func (f signedFleet) testModelSig() {
	files := f.withModelSig("changed")
	files.files["weights-1.bin"][0]++
	changed := f.distributeFolder("default", "drafts/changed", files)
	f.starts(f.distributeFolder("default", "drafts/openssf", f.withModelSig("openssf")), "openssf")
	f.refuses("changed", claim(changed.name), "model.sig", "weights-1.bin")
}

// serve starts a Pod that keeps a model mounted.
func (f signedFleet) serve(m fleetModel) *corev1.Pod {
	pod := f.pod(m.namespace, m.name+"-server", claim(m.name))
	pod.Spec.Containers[0].Args = []string{"serve"}
	return run(f.t, f.member.client, pod, false)
}

func (f signedFleet) testWarningsOnly() {
	m := f.distributeFolder("trial", "drafts/tried", newModel("tried", 1<<10))
	pod := f.serve(m)
	hears(f.t, f.member.client, pod, "has no signature")
	f.awaitStatus(m, pod.Name)
}

// testRemovedKey: a new Pod is refused. The running one goes on, and the status names it.
func (f signedFleet) testRemovedKey() {
	m := f.signed("retired", "retired", asBundle)
	pod := f.serve(m)
	f.member.upgrade(map[string]any{"signatures": map[string]any{"rules": f.rules("team", "hub")}})
	// Helm does not wait for the only peer, because one may be unavailable.
	f.member.run("kubectl", "rollout", "status", "daemonset/shoal-peer", "--namespace", shoalNS, "--timeout=3m")
	f.awaitStatus(m, pod.Name)
	f.hub.await(func() error {
		if _, says := f.hub.explanation(m.name); !containsAll(says, []string{pod.Name, "another key"}) {
			return fmt.Errorf("shoal explain does not name the running Pod and the cause: %s", says)
		}
		return nil
	})
	f.refuses("too-late", claim(m.name), "another key")
	read := f.member.run("kubectl", "exec", pod.Name, "--", "/testapp", "digests", "/model")
	for name, content := range m.files {
		f.member.expect(read, fmt.Sprintf("%x %s\n", sha256.Sum256(content), name))
	}
}

// testOutage: verified models mount without registries and mirror, even after a restart of the peer.
func (f signedFleet) testOutage() {
	models := []fleetModel{
		f.distributeFolder("default", "released/kept", newModel("kept", 1<<10)),
		f.distributeFolder("default", "drafts/kept-files", f.withModelSig("kept-files")),
	}
	for _, m := range models {
		f.starts(m, m.name+"-before")
	}
	down := func(*http.Request) registryserver.Fault {
		return registryserver.Fault{Status: http.StatusServiceUnavailable}
	}
	f.services.fault.Store(&down)
	f.member.scale(0, "statefulset/shoal-mirror")
	f.member.run("kubectl", "delete", "pods", "--namespace", shoalNS, "--selector=app.kubernetes.io/component=peer")
	for _, m := range models {
		f.starts(m, m.name+"-during")
	}
}
