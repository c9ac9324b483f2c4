package model

import (
	"fmt"
	"strings"
)

// Rules is a version of the packing rules. They say which files of a source belong to a model, which
// of them are executable, and how they are divided into layers. The same source and the same rules
// always give the same digest, so a lost image can be packed again by a later version of Shoal.
//
// The zero value stands for CurrentRules.
type Rules int

const (
	// Rules1 are the rules of all images whose rules were not recorded.
	Rules1 Rules = 1
	// Rules2 leave out the files of tools in every source, let patterns name folders, keep programs
	// executable, and group large files only as much as needed.
	Rules2 Rules = 2
	// Rules3 leave out a file for a quantization, or for one copy of the weights, only if names and
	// sizes show that it is a copy. They also know the cache of ModelScope's present client.
	Rules3 Rules = 3
	// CurrentRules are the rules for new images.
	CurrentRules = Rules3
)

// Check returns an error if this version of Shoal does not know the rules.
func (r Rules) Check() error {
	if r < 0 || r > CurrentRules {
		return fmt.Errorf("the packing rules %d are unknown to this version of Shoal, whose newest are %d: upgrade Shoal", r, CurrentRules)
	}
	return nil
}

// ToolPrefix returns a path up to the first name that a tool keeps for itself, or "". Such files
// and folders are not packed.
func (r Rules) ToolPrefix(path string) string {
	end := -1
	for name := range strings.SplitSeq(path, "/") {
		end += 1 + len(name)
		if r.isTool(name) {
			return path[:end]
		}
	}
	return ""
}

// isTool knows the names of ToolPrefix. Another name would change digests, and needs new rules.
func (r Rules) isTool(name string) bool {
	switch name {
	case ".git", ".env", ".DS_Store",
		".cache",                            // Hugging Face's client
		".mdl", ".msc", ".mv", "._____temp": // ModelScope's client
		return true
	case ".hg", ".svn", ".dvc", // like .git, they hold passwords and a second copy of the weights
		".git-credentials", ".netrc", ".env.local",
		".hfd", // the download script of Hugging Face's mirrors writes the user's token there
		"__MACOSX", "lost+found":
		return r != Rules1
	}
	// On other systems' disks, macOS keeps the attributes of a.gguf in ._a.gguf.
	return r != Rules1 && strings.HasPrefix(name, "._")
}
