package cachesave

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/compilecache"
	"github.com/shoal-project/shoal/internal/kube/cacheuse"
)

// shell runs a script in the container. Users' text is only ever among its arguments.
type shell func(ctx context.Context, out io.Writer, script string, args ...string) error

// ask runs a script that answers each argument with a text, followed by a zero byte.
func (sh shell) ask(ctx context.Context, script string, args []string) (map[string]string, error) {
	var out firstBytes
	if err := sh(ctx, &out, script, args...); err != nil {
		return nil, err
	}
	texts := strings.Split(string(out), "\x00")
	if len(texts) != len(args)+1 {
		return nil, errors.New("the container's answer is incomplete: run the command again")
	}
	answers := map[string]string{}
	for i, arg := range args {
		answers[arg] = texts[i]
	}
	return answers, nil
}

// firstBytes keeps the beginning of what a container prints.
type firstBytes []byte

func (b *firstBytes) Write(p []byte) (int, error) {
	*b = append(*b, p[:min(len(p), 64<<10-len(*b))]...)
	return len(p), nil
}

const (
	// variablesScript prints only the variables that it is asked for: others may be secrets. BusyBox's tar drops the
	// fractions of seconds. The name of a user without one is that of torch.compile.
	variablesScript = `case $(tar --version) in *GNU*) ;; *) echo "the image needs GNU tar" >&2; exit 2;; esac
for program in id stat cp mkdir chmod; do command -v $program >/dev/null || { echo "the image needs $program" >&2; exit 2; }; done
uid=$(id -u); [ "$USER" ] || USER=$(id -un 2>/dev/null) || USER=uid_$uid
for name; do eval "printf '%s\\0' \"\$$name\""; done`
	// foldersScript prints the mode, owner and group of each folder that exists.
	foldersScript = `for at; do [ ! -d "$at" ] || stat -L -c '%a %u %g' "$at"; printf '\0'; done`
	// tarScript ends with endMark, because a tar that is cut between two files looks complete.
	tarScript = `unset TAR_OPTIONS; tar -c -f - -C / --format=posix --hard-dereference --anchored --no-wildcards --no-unquote "$@" &&
printf ` + endMark
	endMark = "complete"
)

// findFolders returns a record with the folders, variables and user of a container. more are the user's own folders.
func (sh shell) findFolders(ctx context.Context, mounts []corev1.VolumeMount, more []string) (*v1alpha1.CompileCache, error) {
	env, err := sh.ask(ctx, variablesScript, append(compilecache.Inputs(), "PWD", "uid"))
	if err != nil {
		return nil, err
	}
	user, err := strconv.ParseInt(env["uid"], 10, 32)
	if err != nil {
		return nil, fmt.Errorf("the container's user: %w", err)
	}
	var known, folders, asked []string
	var tritonOfSGLang string
	places := compilecache.Places(env)
	for _, p := range places {
		if known = append(known, p.Folder()); p.Variable == compilecache.SGLangVariable {
			tritonOfSGLang = p.Folder() + "/triton"
		}
	}
	for _, name := range more {
		folders = append(folders, compilecache.Resolve(name, env))
	}
	for _, at := range slices.Concat(known, folders, []string{tritonOfSGLang}) {
		for ; at != "/"; at = path.Dir(at) {
			asked = append(asked, at)
		}
	}
	found, err := sh.ask(ctx, foldersScript, append(asked, "/"))
	if err != nil {
		return nil, err
	}
	if i := slices.IndexFunc(folders, func(at string) bool { return found[at] == "" }); i >= 0 {
		return nil, fmt.Errorf("it has no folder %q: correct --folder, and quote a ~", folders[i])
	}
	record := &v1alpha1.CompileCache{Variables: map[string]string{}, ImageUser: &user}
	for _, p := range places {
		if found[p.Folder()] == "" {
			continue
		}
		folders = append(folders, p.Folder())
		// SGLang can move the caches of its libraries into its own folder, unless their variables are set.
		if env[p.Variable] != "" || found[tritonOfSGLang] == "" || p.Variable == compilecache.SGLangVariable {
			record.Variables[p.Variable] = p.Value
		}
	}
	for _, at := range compilecache.Outermost(folders) {
		if err := compilecache.CheckFolder(at); err != nil {
			return nil, err
		}
		record.Folders = append(record.Folders, describeFolder(at, found, mounts))
	}
	if len(folders) == 0 {
		return nil, fmt.Errorf("it has none of the folders %q: name its cache with --folder", known)
	}
	return record, nil
}

// describeFolder looks for the outermost folder above a cache that only its owner can enter. The group 0 counts as
// everybody, because users without a name get it.
func describeFolder(folder string, found map[string]string, mounts []corev1.VolumeMount) v1alpha1.CacheFolder {
	described := v1alpha1.CacheFolder{Path: folder}
	for at := path.Dir(folder); at != "/"; at = path.Dir(at) {
		var mode, owner, group int64
		_, err := fmt.Sscanf(found[at], "%o %d %d", &mode, &owner, &group)
		isCopy := slices.ContainsFunc(mounts, func(m corev1.VolumeMount) bool { return m.Name == cacheuse.CopyVolume && m.MountPath == at })
		switch {
		case isCopy && !cacheuse.IsDotFolder(at): // an earlier cache has taken the place of a closed folder
			described.ClosedParent, described.Owner = at, 0
		case err == nil && mode&0o001 == 0 && (mode&0o010 == 0 || group != 0):
			described.ClosedParent, described.Owner = at, owner
		}
	}
	return described
}

// pack writes the archive of folders. It leaves out the volumes below them, which may be models or Secrets.
func (sh shell) pack(ctx context.Context, to io.Writer, folders []string, mounts []corev1.VolumeMount) (compilecache.Size, error) {
	var options, names []string
	for _, folder := range folders {
		names = append(names, "."+folder+"/.") // the folder may be a link
		for _, m := range mounts {
			if below, ok := strings.CutPrefix(path.Join("/", m.MountPath), folder+"/"); ok && m.Name != cacheuse.CopyVolume {
				options = append(options, "--exclude=."+folder+"/./"+below)
			}
		}
	}
	ctx, cancel := context.WithCancel(ctx)
	r, w := io.Pipe()
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		w.CloseWithError(sh(ctx, w, tarScript, append(options, names...)...))
	}()
	defer func() {
		cancel()
		r.CloseWithError(context.Canceled)
		<-ended
	}()
	size, err := compilecache.Pack(to, r, folders)
	if err != nil {
		return size, err
	}
	if rest, err := io.ReadAll(io.LimitReader(r, 1<<20)); err != nil || !bytes.HasSuffix(rest, []byte(endMark)) {
		return size, fmt.Errorf("%w. Run the command again when the engine compiles nothing", cmp.Or(err, io.ErrUnexpectedEOF))
	}
	if size.Files == 0 {
		return size, fmt.Errorf("there is no file in %s: wait until the engine has compiled, or give --folder", strings.Join(folders, ", "))
	}
	return size, nil
}
