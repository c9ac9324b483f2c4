package podendpoint

import (
	"cmp"
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/internal/source/modelhub/clientcache"
)

// Admission gives a container another cache than its image has. This file shows the image's models there again.

// cachesOfImage returns the folders in which the clients of a hub would look without the annotation.
func cachesOfImage(hub clientcache.Hub, getenv func(string) string) (caches []string) {
	home := cmp.Or(getenv("HOME"), "/")
	ofUser := cmp.Or(getenv("XDG_CACHE_HOME"), home+"/.cache")
	caches = []string{
		cmp.Or(getenv("HF_HUB_CACHE"), getenv("HUGGINGFACE_HUB_CACHE"), cmp.Or(getenv("HF_HOME"), ofUser+"/huggingface")+"/hub"),
		getenv("TRANSFORMERS_CACHE"), getenv("SENTENCE_TRANSFORMERS_HOME"),
		cmp.Or(getenv("LLAMA_CACHE"), ofUser+"/llama.cpp"),
		cmp.Or(getenv("FASTEMBED_CACHE_PATH"), cmp.Or(getenv("TMPDIR"), "/tmp")+"/fastembed_cache"),
		cmp.Or(getenv("LLAMA_INDEX_CACHE_DIR"), ofUser+"/llama_index"),
		cmp.Or(getenv("PYANNOTE_CACHE"), home+"/.cache/torch/pyannote"),
	}
	if hub == clientcache.ModelScope { // its clients differ
		caches = []string{cmp.Or(getenv("MODELSCOPE_CACHE"), home+"/.cache/modelscope/hub")}
		if getenv("MODELSCOPE_CACHE") == "" {
			caches = append(caches, home+"/.cache/modelscope")
		}
	}
	caches = slices.DeleteFunc(caches, func(cache string) bool { return cache == "" })
	for i, cache := range caches {
		if rest, isInHome := strings.CutPrefix(cache, "~/"); isInHome {
			cache = filepath.Join(home, rest)
		}
		caches[i], _ = filepath.Abs(cache) // without a working directory, it is "", which cannot be read
	}
	return caches
}

// builtIn shows the models of an image beside the listed ones.
type builtIn struct {
	hub    clientcache.Hub
	listed []string
	log    *slog.Logger
}

// merge gives a folder the entries of another one that it lacks. It leaves listed models and the clients' locks alone.
// An entry that fails is only logged, because the program may not need it.
func (b builtIn) merge(from, to string, add func(from, to string) error) {
	entries, err := os.ReadDir(from)
	if disk.IgnoreMissing(err) != nil {
		b.log.Warn("a folder of the image cannot be read, so the container does not find its models", "error", err)
	}
	for _, entry := range entries {
		source, target := filepath.Join(from, entry.Name()), filepath.Join(to, entry.Name())
		if strings.HasPrefix(entry.Name(), ".") || b.isListed(target) {
			continue
		}
		switch present, err := os.Lstat(target); {
		case errors.Is(err, fs.ErrNotExist):
			if err := add(source, target); err != nil {
				b.log.Warn("the container does not find a model of its image", "path", source, "error", err)
			}
		case err == nil && present.IsDir() && source != target: // such as the folder of a listed model's owner
			b.merge(source, target, add)
		}
	}
}

func (b builtIn) isListed(folder string) bool {
	return slices.ContainsFunc(b.listed, func(name string) bool {
		isIt := func(ofModel string) bool { return strings.HasSuffix(folder, "/"+ofModel) }
		return isIt(name) || slices.ContainsFunc(b.hub.Folders(name), isIt)
	})
}

// copyEntry copies a file or a folder. A restart finds all of it, or nothing.
func copyEntry(from, to string) error {
	temp := filepath.Join(filepath.Dir(to), disk.TempPrefix+"copy")
	info, err := os.Stat(from)
	if err := errors.Join(err, os.RemoveAll(temp)); err != nil {
		return err
	}
	if info.IsDir() {
		err = os.CopyFS(temp, os.DirFS(from))
	} else {
		err = copyFile(from, temp, info.Mode().Perm())
	}
	if err != nil {
		return errors.Join(err, os.RemoveAll(temp))
	}
	return os.Rename(temp, to)
}

func copyFile(from, to string, mode fs.FileMode) error {
	source, err := os.Open(from)
	if err != nil {
		return err
	}
	defer source.Close()
	target, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return err
	}
	_, err = io.Copy(target, source)
	return errors.Join(err, target.Close())
}
