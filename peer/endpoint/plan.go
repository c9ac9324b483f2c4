package endpoint

import (
	"slices"
	"strings"
)

// folderNames returns the names that the folder of a registry can have, in containerd's order.
func folderNames(registry string) []string {
	if at := strings.LastIndex(registry, ":"); at > 0 {
		return []string{registry[:at] + "_" + registry[at+1:] + "_", registry}
	}
	return []string{registry}
}

// isRegistryName is false for Default, and for folders such as _backup. The name of a host begins with no underscore.
func isRegistryName(name string) bool { return !strings.HasPrefix(name, "_") }

// folderOf returns the folder that containerd would use for a registry without Shoal. lists has the folders in each
// entry of config_path. containerd takes the first folder that exists, even Default, and ignores all later ones.
func folderOf(lists [][]folder, registry string) (folder, bool) {
	for _, list := range lists {
		for _, name := range append(folderNames(registry), Default) {
			if i := slices.IndexFunc(list, func(f folder) bool { return f.foreign && f.name == name }); i >= 0 {
				return list[i], true
			}
		}
	}
	return folder{}, false
}

// placement says where blocks belong.
type placement struct {
	existing   []folder // folders of others
	created    []string // names of folders that Shoal needs in the last entry of config_path
	redirected []folder // folders of others that get no block because they send pulls to another host
}

// place returns where the blocks for the registries belong. No registries means all.
//
// A block never changes which folder containerd uses for a registry. It goes into that folder. Only if there is none,
// Shoal creates one, in the last entry of config_path: there it cannot hide a folder, not even one that appears while
// the peer is down.
func place(lists [][]folder, registries []string) placement {
	var p placement
	all := len(registries) == 0
	if all {
		registries = []string{Default}
	}
	for _, registry := range registries {
		if f, ok := folderOf(lists, registry); ok {
			p.existing = append(p.existing, f)
		} else {
			p.created = append(p.created, registry)
		}
	}
	if !all {
		return p
	}
	for _, f := range slices.Concat(lists...) {
		if used, _ := folderOf(lists, f.name); !isRegistryName(f.name) || !f.foreign || used.dir() != f.dir() {
			continue
		}
		if f.redirect() != "" {
			p.redirected = append(p.redirected, f)
		} else {
			p.existing = append(p.existing, f)
		}
	}
	return p
}
