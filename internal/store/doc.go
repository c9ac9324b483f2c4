// Package store keeps models and their layers on a node's disk. The peer and the mirror call it.
// Each file exists once, even if several models have it.
//
// A blob, usually a layer, has its own folder. While it is fetched, its bytes are written directly into the final
// files: the content of each file of the layer into a file of its own, and the headers of the tar into the file
// "skeleton". When a model is complete, a folder with hard links to its files is renamed into place atomically, which
// makes the model available. Blobs of ordinary images, and all blobs of a mirror, are raw: the whole blob is one file.
//
//	lock                              held by the process that has the store open; has the folder's version
//	blobs/<sha256>-<root>-<layout>/   a layer (a raw blob: <sha256>-raw; with a scope: ...-for-<hash of the scope>)
//	    blob.json  hashes             describe the blob
//	    state                         which pieces were synced
//	    skeleton  files/<n>           the content (a raw blob: data)
//	    shared                        exists if data may be a link to another program's file
//	    adopted                       exists if files were taken over by hard links
//	    stage                         exists if the files were visible; has pieces of a repair until they are verified
//	    cut/<n>                       a file that was cut short, or that of a raw blob, during its repair
//	records/<manifest sha256>.json    the blobs of a model
//	models/<manifest sha256>/         the files of an available model
//	models/by-name/<name>             a symbolic link to the model's folder
//	models/by-name/.caches/           mounted models as caches of model hubs, one for each volume
//	models/by-name/.selections/       the models that a volume selects by their labels
//	pins.json                         which models and blobs must not be removed
//
// The name of a blob's folder includes the pieces root, because a manifest can name a wrong root for a digest. Data
// fetched for such a manifest is never used for another image.
//
// Only Blob.Sync, Store.Sync, Store.Close and repairs wait for the disk, and with Config.SyncFirst so does a model
// before it becomes visible. Everything else is synced in the background.
// After a crash or a power failure, the store trusts only pieces that were synced, in files whose
// modification times have not changed. It hashes the others, and only those that are wrong are
// fetched again. See recover.go.
//
// # States of a blob
//
// A blob has a blobEntry as long as the store knows it, and a Blob while it is open or closing.
//
//	open      it has users, who share one Blob. Its worker runs, and it cannot be removed
//	failed    it is open, and the disk has lost a write. It gets no new users, marks or syncs (lostwrites.go)
//	closing   the last user has left before it was synced. Store.closing keeps the Blob for the syncer. The next user
//	          gets the same Blob, unless that has failed or its files were changed
//	closed    only the entry and the folder are left
//
// A Blob is retired when its folder is removed, or may belong to a later Blob. It then writes no state any more.
//
// Each piece is in one of these states:
//
//	missing   its bytes are undefined. If the files of a layer were ever visible, writes go to the file "stage"
//	marked    the caller has verified it, and writes to it are ignored. After a crash, it is not trusted
//	synced    its files were synced, and then the state file has named it
//
// A piece is missing again if a check finds it wrong, or if its file has lost a write. A raw blob has no hashes of
// pieces, so it loses all its marks if its sha256 is wrong.
//
// The sha256 of a blob with a pieces root is in one of these states. Models may use the blob in the first three.
//
//	unknown       nobody has needed it (Config.DigestsOnDemand)
//	requested     it is computed in the background, and continues after a restart when it is requested again
//	verified      it is right, also after a repair of pieces; only now does OpenVerified return the blob
//	contradicted  all pieces are right and it is wrong, so the manifest is wrong
//
// # Locks
//
// Whoever holds one of these locks takes only those below it. None can be taken twice.
//
//	Store.busyModels    one for each model, while it is made available
//	Store.unpackLock    while a model of another tool is unpacked
//	blobEntry.loadLock  while the blob is created, opened or closed
//	Store.spaceLock     while space is reserved or freed
//	Store.cachesLock    while a cache is written, compared or removed
//	Store.modelsLock    the folder of models, and pins.json
//	Blob.repairLock     while files are restored and verified
//	Blob.hashLock       the running sha256
//	Store.hashers       a share of the CPUs, for one step of hashing
//	Blob.shareLock      while a file is replaced by a copy or a link, or a program is opened for writing
//	Blob.syncLock       while pieces and the state file are written to the disk
//	Store.mu            the maps of the store, and the entries' fields
//	Blob.mu             the marks, and the states above
//
// Each write of a piece takes Blob.mu, so nobody waits for the disk while holding it. The syncer takes Blob.syncLock, and
// opens files only for reading: to open a program for writing would need Blob.shareLock.
//
// # Where to find what
//
//	store.go, disk.go, scan.go        open and close the store, and read its folder
//	spec.go, layout.go, errors.go     describe a blob, its files, and what can go wrong
//	blobs.go, closing.go              open and close blobs
//	blobfolder.go, state.go           create and load a blob's folder and state file
//	blob.go, reader.go, hashlayer.go  read and write blobs
//	filecache.go, programs.go         keep files open
//	hugepages.go                      give files pages of 2 MiB
//	buffers.go                        limit the memory and the goroutines for hashing
//	syncer.go, sync.go, syncmodel.go  write to the disk in the background
//	writestep.go                      how much of that the disk gets at once
//	recover.go, lostwrites.go         survive crashes, power failures and failed writes
//	verifypieces.go, verifydigest.go  verify pieces and whole blobs
//	ondemand.go                       compute the sha256 of a layer only if somebody needs it
//	check.go, watch.go, survey.go     notice that something else has changed files
//	scrub.go, diskreader.go           the full check, which reads the disk
//	visible.go                        keep unverified bytes out of files that were visible
//	restore.go, repair.go             repair the files of blobs, and mounted folders
//	available.go, unpacked.go         make models available
//	exchange_*.go                     swap two folders atomically
//	records.go, models.go, names.go   record, list and name the available models
//	adopt.go, share.go                use files that are on the disk already, and those of other programs
//	relink.go                         share files between raw blobs and layers
//	rescope.go                        convert the raw blobs of an earlier release
//	caches.go                         show models as caches of model hubs
//	selections.go                     show changing models in one folder
//	limits.go, space.go, remove.go    disk space
//	outside.go, beside.go             disk space for other programs
//	scratch.go                        temporary files within the limits
//	pins.go                           what must not be removed
package store
