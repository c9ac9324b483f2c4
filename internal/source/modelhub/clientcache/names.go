// Package clientcache says where the clients of model hubs look for a model in their caches. A node builds volumes
// by it, and admission mounts their folders. It only computes: all paths are relative to the cache, and stay inside it.
package clientcache

import (
	"path"
	"regexp"
	"strings"
)

// Hub is a model hub whose client has a cache.
type Hub string

const (
	// HuggingFace has the cache $HF_HUB_CACHE. llama.cpp reads it, too.
	HuggingFace Hub = "Hugging Face"
	// ModelScope has the cache $MODELSCOPE_CACHE.
	ModelScope Hub = "ModelScope"
)

var namePattern = regexp.MustCompile(`^(\w([\w.-]{0,94}\w)?/)?\w([\w.-]{0,94}\w)?$`)

// ValidName reports whether a cache can have a model with this name, such as Qwen/Qwen3-8B. These are the names that
// huggingface_hub accepts (validate_repo_id).
func ValidName(name string) bool {
	return namePattern.MatchString(name) && !strings.Contains(name, "--") && !strings.Contains(name, "..")
}

// Folders returns the folders of a model with a valid name. Each is complete in itself, so it can be a subPath.
// ModelScope has three: that of its present client, that of earlier ones, and their empty folder for downloads.
func (h Hub) Folders(name string) []string {
	if h == HuggingFace {
		return []string{"models--" + strings.ReplaceAll(name, "/", "--")}
	}
	owner, model, hasOwner := strings.Cut(name, "/")
	if !hasOwner {
		owner, model = "damo", name // the client's default
	}
	return []string{
		"models/" + owner + "--" + model,
		"models/" + owner + "/" + strings.ReplaceAll(model, ".", "___"),
		"models/._____temp/" + owner + "/" + model,
	}
}

// Aliases returns the further paths under which clients look for one of Folders. ModelScope's clients link a
// name with dots to its earlier folder, and SGLang looks only there.
func (h Hub) Aliases(name string) map[string]string {
	if h == HuggingFace {
		return nil
	}
	earlier := h.Folders(name)[1]
	asSpelt := path.Join(path.Dir(earlier), path.Base(name))
	if asSpelt == earlier {
		return nil
	}
	return map[string]string{asSpelt: earlier}
}

// Listing returns the path of the model's Listing, in the first of Folders.
func (h Hub) Listing(name, commit string) string {
	if h == HuggingFace {
		return h.Folders(name)[0] + "/trees/" + commit + ".json"
	}
	return h.Folders(name)[0] + "/.tree.json" // its clients keep no list
}

// Files returns a path in one of Folders that shows only the model's files, whatever their commit is.
func (h Hub) Files(name string) string {
	if h == HuggingFace {
		return h.Folders(name)[0] + "/files"
	}
	return h.Folders(name)[0] + "/snapshots/master"
}
