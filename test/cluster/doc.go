// Package cluster runs real Kubernetes clusters on one machine, for tests and to try things. API servers, schedulers,
// kubelets and containerds are plain processes, built from Go modules (make tools). No container engine is
// needed, and no image is downloaded.
//
// A World is a separate network. Its hosts are network namespaces, in which no other process can listen. Clusters,
// their nodes and registries are such hosts:
//
//	w, err := cluster.New(ctx, cluster.Config{Tools: "bin/tools", Dir: "/tmp/shoal-cluster"})
//	defer w.Close()
//	hub, err := w.AddCluster(ctx, "hub", 2)
//	client, err := kubernetes.NewForConfig(hub.Config())
//	node := hub.Nodes[0]
//	node.Kubelet.Kill()
//
// All processes of a world are in one cgroup, and all files in one folder. Namespaces, mounts and interfaces disappear
// with the processes that use them. So Close removes everything. After a kill -9, the next New does.
//
// StartControlPlane starts only etcd and an API server, on loopback. It needs no root.
//
// # Network
//
// A bridge in the router connects all hosts, and the router has the routes to all Pods. In slot 0:
//
//	10.99.0.1      the router
//	10.99.C.1      cluster C: etcd, API server, controllers, scheduler and CoreDNS
//	10.99.C.10+N   its node N: containerd, kubelet and kube-proxy, with Pods in 10.100+C.N.0/24
//	10.99.100.R    registry R, on port 5000
//	10.99.255.254  this machine, with the test and kubectl
//
// Services work by address and by name, also from Pods that use the node's network. The cluster's DNS
// knows no other names, so registries are reached by address.
//
// # Limits
//
//   - A cluster without nodes has no DNS, and nothing answers at the API server's Service.
//   - This machine reaches the Pods of the first three clusters by their addresses, but no Services.
//   - The network does not enforce NetworkPolicies.
//   - Registries have only IPv4 addresses. Pods of an IPv6 cluster have a second address to reach them.
//   - Nodes share the kernel, the clock and the disk of the machine.
//   - The clusters were run with cgroup v1 and a v2 hierarchy next to it. v2 alone was not tried.
package cluster
