// Package csi mounts models into Pods. It is the node's part of the CSI driver csi.shoal.dev, which has no controller
// part.
//
//	kubelet   --NodePublishVolume-->   Driver   --RequestVolume, AwaitVolume-->   Node (package peer)
//	                                   Driver   --Mount-->                        BindMounts
//
// The kubelet calls the driver when a Pod is about to start. The driver makes the node fetch the model, waits for it,
// and mounts its files read-only. On nodes with SELinux, it labels them first (labels.go).
//
// Each call waits as long as the kubelet allows, because each error makes the kubelet pause longer (await.go). Then the
// driver answers with an error that says how far the download is (progress.go). The kubelet shows this error as an event
// of the Pod, and calls again.
//
// A volume with a selector is different: its models come and go while the Pod runs (selection.go).
//
// The package guarantees that a Pod sees all files of its model or does not start, and that mounts outlast the process.
// It mounts only below the kubelet's folder, and never changes the content of a model.
package csi
