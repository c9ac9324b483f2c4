package csi

import (
	"errors"
	"fmt"
)

// Labels give the files of models the SELinux type that containers may read. The container runtime cannot do it:
// volumes are read-only, and Pods with different SELinux levels share the files.
type Labels struct {
	// Folders are the folders in which the store creates the files of models. A new file gets the type of its folder.
	Folders []string
	// Foreign are folders of others. A model may have hard links to their files. Both names of such a file have the same
	// label, and the other program may need it, so the label stays.
	Foreign []string
}

// containerLabel is the label of files that all containers may read (container-selinux).
const containerLabel = "system_u:object_r:container_file_t:s0"

// errOtherPolicy means that the node's policy does not have containerLabel.
var errOtherPolicy = errors.New("the SELinux policy of the node has no type container_file_t")

// labelStore labels the folders of the store, and the models that are already mounted.
func (d *Driver) labelStore(mounted []string) {
	if d.cfg.Labels != nil {
		d.noteLabels(errors.Join(d.cfg.Labels.labelFolders(), d.cfg.Labels.labelModels(mounted)))
	}
}

// labelModel labels a model before it is mounted. A failure does not stop the mount: SELinux may be permissive, or the
// Pod privileged.
func (d *Driver) labelModel(dir string) {
	if d.cfg.Labels != nil {
		d.noteLabels(d.cfg.Labels.labelModels([]string{dir}))
	}
}

// noteLabels records the result for LabelProblem.
func (d *Driver) noteLabels(err error) {
	switch {
	case err == nil:
		d.unlabeled.Store(nil)
	case errors.Is(err, errOtherPolicy): // it has its own rules for the files of containers
		d.log.Info("models keep their SELinux labels", "reason", errOtherPolicy)
	default:
		d.log.Warn("SELinux may keep Pods from reading a model", "error", err)
		problem := fmt.Sprintf("SELinux may keep Pods from reading models (%v): put peer.dir on a file system with labels, "+
			"such as ext4 or XFS, or give these files the label %s", err, containerLabel)
		d.unlabeled.Store(&problem)
	}
}

// LabelProblem returns why SELinux may keep Pods from reading the model that was mounted last, or "".
func (d *Driver) LabelProblem() string {
	if problem := d.unlabeled.Load(); problem != nil {
		return *problem
	}
	return ""
}
