// Package packing packs models into registries and copies images between registries. The hub calls it for each
// ModelDistribution.
//
// A Packer does the work (packer.go, copy.go), either in the hub's process or in a Job. A Job survives a restart of the
// hub and can mount the volume of a source:
//
//	hub: Jobs.Pack (jobs.go) ──creates──▶ Job (jobspec.go) ──runs `shoal pack-job`──▶ RunPod (pod.go): Packer.Pack
//	         ▲                                                                           │ every 5 seconds
//	         └──reads── ConfigMap in the hub's namespace ◀──writes── ReportServer ◀──HTTP┘
//
// The Pod reports its progress and its state to the hub (hubclient.go, reportserver.go). The hub stores both in one
// ConfigMap for each packing, so that the next Pod continues where this one ended. The Pod itself has no access to the
// Kubernetes API. A StateKeeper stores the state of the hub's own packings and copies in the same way.
package packing
