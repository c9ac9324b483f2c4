package endpoint

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"syscall"

	"github.com/shoal-project/shoal/internal/text/words"
)

// update is one pass over containerd's folders. It writes the blocks that belong there, and removes all others.
type update struct {
	*Target
	log *slog.Logger
	// previous has the text without the block of each hosts.toml of others in the previous pass, by path. It is nil in
	// the first pass.
	previous map[string]string
	routes   map[string]string // see Routes.addresses

	texts       map[string]string // the same for this pass
	wanted      map[string]bool   // the files that should have a block
	failed      []error           // what could not be read or written
	leftAlone   []string          // why registries have no block
	leftFolders []string          // the names of these folders
}

// run brings the blocks in the folders of config_path up to date, in containerd's order.
func (u *update) run(all []Hosts) {
	lists, failedBefore := make([][]folder, len(all)), len(u.failed)
	for i, h := range all {
		var err error
		if lists[i], err = h.folders(); err != nil {
			u.failed = append(u.failed, err)
		}
	}
	if len(all) == 0 {
		return
	}
	files := all[0].allFiles()
	if len(u.failed) == failedBefore { // a folder that cannot be read might have settings that a block would hide
		u.addBlocks(all[len(all)-1], lists)
	}
	for _, f := range files {
		if f.hasBlock() && !u.wanted[f.file] && slices.Contains(all, f.hosts) {
			u.note(f, "removed", f.uninstall())
		}
	}
	// `files` is from before the changes. So the keys of a replaced block stay for one more pass, for pulls that have
	// just read it.
	for _, h := range all {
		if err := h.removeUnusedIdentities(files, u.Identity.name); err != nil {
			u.failed = append(u.failed, err)
		}
	}
}

func (u *update) addBlocks(last Hosts, lists [][]folder) {
	p := place(lists, u.Registries)
	for _, f := range p.redirected {
		u.leftAlone = append(u.leftAlone, fmt.Sprintf("%s sends pulls to %s", f.path(), f.redirect()))
		u.leftFolders = append(u.leftFolders, f.name)
	}
	folders := p.existing
	for _, name := range p.created {
		folders = append(folders, last.folder(name))
	}
	routes := map[string][]string{} // by folder
	for _, registry := range slices.Sorted(maps.Keys(u.routes)) {
		f, exists := folderOf(lists, registry)
		if !exists {
			f = last.folder(registry)
			folders = append(folders, f)
		}
		routes[f.dir()] = append(routes[f.dir()], u.routes[registry])
	}
	for _, f := range folders {
		if u.wanted[f.file] || !u.settled(f) {
			continue
		}
		addresses := u.addresses(f, routes[f.dir()])
		if _, err := f.withBlock(addresses, u.Identity); err != nil {
			u.leftAlone = append(u.leftAlone, err.Error())
			u.leftFolders = append(u.leftFolders, f.name)
			continue
		}
		u.wanted[f.file] = true
		err := f.hosts.MakeDir()
		var id *Identity
		if err == nil {
			id, err = u.Identity.store(nodeRoot(f.hosts.Root), f.hosts.IdentityDir())
		}
		if err != nil {
			delete(u.wanted, f.file) // a block without its files would stop all pulls
			u.failed = append(u.failed, fmt.Errorf("%s: %w", f.hosts.Dir, withoutPath(err)))
			continue
		}
		if text, _ := f.withBlock(addresses, id); text != f.text {
			u.note(f, "written", f.install(addresses, id))
		}
	}
}

// addresses returns the hosts of a block in order. If all of them refuse a pull, containerd shows the error of the first.
// On loopback, that would be its destination policy and not the wrong password. So a route comes first, unless other
// registries use the folder too.
func (u *update) addresses(f folder, routes []string) []string {
	routes = slices.Compact(slices.Sorted(slices.Values(routes)))
	if f.name == Default {
		return append([]string{u.Address}, routes...)
	}
	return append(routes, u.Address)
}

// settled reports whether a folder of somebody else was the same in the previous pass. If Shoal replaced a file that a
// program has only begun to write, the program would write the rest to a deleted file.
func (u *update) settled(f folder) bool {
	u.texts[f.path()] = f.rest
	before, seen := u.previous[f.path()]
	return u.previous == nil || !f.foreign || f.hasBlock() || seen && before == f.rest
}

// note records the result of a change.
func (u *update) note(f folder, what string, err error) {
	switch {
	case err == nil:
		u.log.Info("containerd's hosts.toml is changed", "file", f.path(), "block", what)
	case !errors.Is(err, errChanged): // the next pass reads the file again
		u.failed = append(u.failed, fmt.Errorf("%s: %w", f.path(), withoutPath(err)))
	}
}

// problems returns what a person has to know about the pass.
func (u *update) problems() []Problem {
	var problems []Problem
	if len(u.failed) > 0 {
		problems = append(problems, Problem{Reason: ReasonHosts, Message: fmt.Sprintf("containerd cannot be configured (%v): "+
			"make that folder writable, or set config_path in containerd's configuration to a writable folder and restart containerd, "+
			"or set peer.containerd.configure=false. Volumes with models work in any case", u.failed[0])})
	}
	if len(u.leftAlone) > 0 {
		list := words.FirstOf(u.leftAlone, "; ") // an Event has at most 1024 bytes
		problems = append(problems, Problem{
			Reason: ReasonRegistry, folders: strings.Join(u.leftFolders, "/"),
			Message: "containerd pulls from some registries without Shoal: " + list + ". To choose the " +
				"registries that use Shoal, list them in peer.containerd.registries (--containerd-registry)",
		})
	}
	return problems
}

// withoutPath returns the cause of an error. The path in it is often that of a temporary file, and would make each
// pass report a new problem.
func withoutPath(err error) error {
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		return errno
	}
	return err
}
