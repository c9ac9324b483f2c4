// Package sharedendpoint answers the clients of Hugging Face and ModelScope from a mirror's cache (ADR 57). Package
// mirror connects it.
//
// It answers a request itself if the source lets the caller read the model. Every other read is forwarded, so that the
// client gets the source's own error, or reads past the cache:
//
//   - what the source refuses, or has not answered within five seconds;
//   - a repository of more than 100,000 files, and lists with details such as the last commit of each file;
//   - a file of more than 32 MiB for which the source lists no sha256.
//
// It guarantees:
//   - The source has let the caller read a file within the last minute, or has let everybody read it. Only while the
//     source is down or limits its rate does an older answer count, and only one for everybody.
//   - A copy is only for the endpoint and the repository that it came from.
//   - The last byte of a download, also of a resumed one, is sent after the file's sha256 was checked. A download that
//     may have got wrong bytes cannot be resumed. Other ranges are sent unchecked, as by the source, except for the
//     last one of a stored file.
//   - Tokens stay in memory, and only while a request to the source needs them.
//
// Where to find what:
//
//	endpoint.go    which requests are served
//	memo.go        how the source is asked, and how long its answers count
//	public.go      what stays readable during an outage
//	snapshots.go   the files of a revision, and the routes that describe them
//	files.go       who may read a file, and where its bytes come from
//	send.go        ranges, and what keeps a wrong file from arriving whole
package sharedendpoint
