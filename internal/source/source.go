// Package source has what all sources of models share: the choice of files by patterns ([Globs])
// and the error for a file that changed while it was packed ([ErrChanged]).
//
// A source is where a model's files are before they are packed. Each kind has its own package, with
// a Source type that implements publish.Source:
//
//	folder               a folder on this machine
//	oss, s3, gcs, azure  the objects below a path of a bucket; all are built on package bucket
//	modelhub             a model on Hugging Face or ModelScope
//
// Package remote downloads the files of buckets and hubs. The commands and the packing Job open a
// source and pass it to publish.Pack.
package source

import "errors"

// ErrChanged means that a file is no longer the one that was listed.
var ErrChanged = errors.New("the file changed while it was packed; pack it again when nothing writes to it")
