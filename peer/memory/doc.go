// Package memory keeps models in the kernel's page cache. A serving process that maps the files of such a model reads
// them at the speed of memory.
//
// Package peer runs a Keeper for the models of its node. The command "shoal memory" calls Load, Measure and Drop.
//
//	Load       reads the missing parts of files into the page cache
//	Measure    returns how much of each file is there (cachestat(2), or mincore(2) on older kernels)
//	Keeper     measures models every few seconds, and loads what is missing
//
// The page cache belongs to the inode of a file, so that hard links and bind mounts share it.
//
// The package guarantees that models do not cause memory pressure. It reads only into memory that nobody else needs. If
// little memory is left, the Keeper makes sure that the kubelet does not count the pages of models as used memory. It reacts
// within seconds, also with hundreds of gigabytes in memory, and neither measuring nor loading delays it.
//
// The kernel charges a page to the cgroup that reads it first. So the peer must run without a memory limit. Otherwise
// it would evict its own models.
package memory
