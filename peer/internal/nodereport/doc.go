// Package nodereport says what a node does, and what keeps Pods from their models. Package peer
// puts that into its reports to the tracker, its answers to the kubelet, and its metrics.
package nodereport
