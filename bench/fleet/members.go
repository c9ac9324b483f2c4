package main

import (
	"context"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"
	"sigs.k8s.io/controller-runtime/pkg/client"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/kube/karmada"
	"github.com/shoal-project/shoal/test/cluster"
)

// realMembers is how many clusters with a direct connection are real API servers.
const realMembers = 2

func clusterName(i int) string { return fmt.Sprintf("cluster-%02d", i) }

// readyStatus is what a member reports about a replica that its nodes have.
func readyStatus(generation int64) json.RawMessage {
	status := shoalv1alpha1.ModelReplicaStatus{ObservedGeneration: generation, InMemory: "8/8", Nodes: v1alpha1.NodesStatus{Wanted: 8, OnDisk: 8, InMemory: 8}}
	for _, kind := range []string{"Reachable", "VolumeReady", "Preloaded", "Ready"} {
		status.Conditions = append(status.Conditions, metav1.Condition{
			Type: kind, Status: metav1.ConditionTrue, Reason: "Done", Message: "8 of 8 nodes have the model in memory",
			ObservedGeneration: generation, LastTransitionTime: metav1.Now(),
		})
	}
	return encode(status)
}

// simulate serves a simulated API server, and returns its kubeconfig. It counts each request that it does not know as a write.
func (f *fleet) simulate(mux *http.ServeMux) ([]byte, error) {
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		f.writes.Add(1)
		http.Error(w, r.Method+" "+r.URL.Path+" is not simulated", http.StatusNotImplemented)
	})
	server := httptest.NewUnstartedServer(mux)
	server.EnableHTTP2, server.Config.ErrorLog = true, log.New(io.Discard, "", 0)
	server.StartTLS()
	f.atEnd(server.Close)
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	return clientcmd.Write(clientcmdapi.Config{
		Clusters:  map[string]*clientcmdapi.Cluster{"c": {Server: server.URL, CertificateAuthorityData: ca}},
		AuthInfos: map[string]*clientcmdapi.AuthInfo{"u": {Token: "any"}},
		Contexts:  map[string]*clientcmdapi.Context{"c": {Cluster: "c", AuthInfo: "u"}}, CurrentContext: "c",
	})
}

// addDirectMembers gives the hub a Secret for each cluster.
func (f *fleet) addDirectMembers(ctx context.Context) error {
	for i := range f.Clusters {
		start := f.simulateMember
		if i < realMembers {
			start = f.startMember
		}
		kubeconfig, err := start(ctx)
		if err != nil {
			return err
		}
		if err := f.hub.Create(ctx, &corev1.Secret{
			ObjectMeta: metav1.ObjectMeta{
				Name: clusterName(i), Namespace: namespace, Labels: map[string]string{"sigs.k8s.io/multicluster-runtime-kubeconfig": "true"},
			},
			Data: map[string][]byte{"kubeconfig": kubeconfig},
		}); err != nil {
			return err
		}
	}
	return nil
}

func (f *fleet) simulateMember(context.Context) ([]byte, error) {
	mux := http.NewServeMux()
	replicas := addResource(mux, &f.writes, "shoal.dev/v1alpha1", "ModelReplica", "modelreplicas")
	replicas.written = func(r object) {
		r.Status = readyStatus(r.Generation)
		replicas.put(r)
	}
	return f.simulate(mux)
}

// startMember starts a real API server, in which each new replica becomes Ready.
func (f *fleet) startMember(ctx context.Context) ([]byte, error) {
	member, err := f.startAPIServer(ctx)
	if err != nil {
		return nil, err
	}
	changes, err := member.follow(ctx, &shoalv1alpha1.ModelReplicaList{})
	if err != nil {
		return nil, err
	}
	f.running.Go(func() {
		for e := range changes.ResultChan() {
			if r, ok := e.Object.(*shoalv1alpha1.ModelReplica); ok && e.Type == watch.Added {
				patch := client.RawPatch(types.MergePatchType, fmt.Appendf(nil, `{"status":%s}`, readyStatus(r.Generation)))
				if err := member.Status().Patch(ctx, r, patch); err != nil {
					f.fail(err)
				}
			}
		}
	})
	config, err := clientcmd.LoadFromFile(member.control.Kubeconfig(cluster.Admin))
	if err == nil {
		err = clientcmdapi.FlattenConfig(config)
	}
	if err != nil {
		return nil, err
	}
	return clientcmd.Write(*config)
}

// addKarmada simulates Karmada and its clusters, and returns the hub's flags for it.
func (f *fleet) addKarmada() ([]string, error) {
	mux := http.NewServeMux()
	clusters := addResource(mux, &f.writes, karmada.Clusters().GroupVersion().String(), "Cluster", "clusters")
	for i := range f.Clusters {
		clusters.put(object{ObjectMeta: metav1.ObjectMeta{Name: clusterName(i)}, Status: []byte(`{"conditions":[{"type":"Ready","status":"True"}],` +
			`"apiEnablements":[{"groupVersion":"shoal.dev/v1alpha1","resources":[{"kind":"ModelDelivery"}]}]}`)})
	}
	addResource(mux, &f.writes, "policy.karmada.io/v1alpha1", "ClusterPropagationPolicy", "clusterpropagationpolicies")
	bindings := addResource(mux, &f.writes, karmada.Bindings().GroupVersion().String(), "ClusterResourceBinding", "clusterresourcebindings")
	addResource(mux, &f.writes, "shoal.dev/v1alpha1", "ModelDelivery", "modeldeliveries").written = func(d object) {
		var spec shoalv1alpha1.ModelDeliverySpec
		var replica object
		if err := errors.Join(json.Unmarshal(d.Spec, &spec), json.Unmarshal(spec.Replica.Raw, &replica)); err != nil {
			f.fail(err)
		}
		binding := object{ObjectMeta: metav1.ObjectMeta{Name: karmada.BindingName(d.Kind, d.Name)}}
		replica.UID, replica.Generation = d.UID, d.Generation
		for _, replica.Status = range []json.RawMessage{nil, readyStatus(d.Generation)} { // created, and then Ready
			status := shoalv1alpha1.ModelDeliveryStatus{Revision: spec.Revision, Replica: &runtime.RawExtension{Raw: encode(replica)}, LoginNamespace: namespace}
			binding.Status = fmt.Appendf(nil, `{"aggregatedStatus":[{"clusterName":%q,"applied":true,"status":%s}]}`, d.Labels["shoal.dev/cluster"], encode(status))
			bindings.put(binding)
		}
	}
	kubeconfig, err := f.simulate(mux)
	file := filepath.Join(f.dir, "karmada")
	return []string{"--engine=karmada", "--engine-kubeconfig=" + file}, errors.Join(err, os.WriteFile(file, kubeconfig, 0o600))
}
