// Package yield slows down transfers while the node's Pods need the CPU, the disk or memory. cmd/shoal creates one
// Governor. It gives the Governor's limiters to package swarm, to the reads from registries, and to package memory.
//
//	each slice:  how long did each Pod wait?  -->  regulator  -->  transfers run or pause in the next slice
//	             (pressure stall information)
//
// The Governor limits the share of time in which transfers run, and not their rate. That share is at least a third, so a
// transfer keeps a part of its speed, although nobody knows that speed (regulator.go, and ADR 33).
//
// Pods also stall without a transfer: they reach their CPU limit, or read from a slow disk. So the Governor makes trials:
// transfers run in one slice, and pause in the one beside it. Only a difference that many trials have shown slows
// transfers down (effect.go).
//
// # Priority of the process
//
// Pauses alone are not enough. If a serving thread wakes up while a thread of ours has the CPU, it waits until our time
// slice ends, even if we rarely run. So while this process works, its threads have the lowest priority (SCHED_IDLE), as
// long as the others leave them some time. On a machine whose CPUs are never idle, the process would hardly run, and
// other peers would consider it dead. On such a machine, it gets a small share of the CPU instead (priority.go).
//
// # Transfers that a Pod waits for
//
// Transfers slow down so that Pods need not wait. If a Pod or a person waits for the transfer itself, slowing it down
// would do the opposite. In that case, it does not pause, and the process has normal priority. It also has normal
// priority while it does nothing. Otherwise it would notice a new request too late.
//
// # Which stalls count
//
// The kernel counts the time in which tasks wait for the CPU, the disk or memory
// (https://docs.kernel.org/accounting/psi.html). The counters for the whole machine are not useful: they include the
// waits of our own threads, so that a transfer would slow itself down. The counters of a cgroup cover only the tasks in
// it. So the Governor reads the cgroups of the Pods (kubepods), and those that the operator names.
//
// On Kubernetes, this process is in a Pod, too. Its stalls cannot be subtracted, because they overlap in time with
// those of other Pods. So the Governor reads only cgroups that do not contain this process. Example: if the process
// runs in kubepods/burstable/shoal, the Governor reads kubepods/besteffort and all other Pods in kubepods/burstable.
// Shoal's other Pods are left out in the same way (own.go). This needs the host's cgroup v2 hierarchy, which a
// container has to mount.
//
// A node without such cgroups has no Pods to measure. Instead, a thread with normal priority measures how long it waits
// for a CPU after it wakes up (probe_linux.go). There is no such probe for disk and memory. The same
// applies to a node with cgroup v1 only. The log and a metric say what is measured (mode.go).
//
// A limiter without a limit is set to Unlimited, never to rate.Inf. The BitTorrent library does not check the length of
// a request while the limit is rate.Inf. It panics if that request is served after the limit has become finite, which a
// peer could provoke.
package yield
