// Package publish moves models: [Pack] packs the files of a [Source] into a model image in a registry,
// [Copy] copies an image to another registry, and [Pull] restores the files of an image. The commands
// and the controller call it.
//
// A layer takes the following path through Pack. The bytes are read once, and hashed while they are sent:
//
//	Pack -> packModel -> destination.writeImage -> packLayer -> uploadLayer
//	  layerStream.fillBuffer    reads from the source, and hashes
//	  upload.Uploader.Send      streams the bytes to the registry, also for Copy
//	destination.pushDocuments   pushes the manifests, and the tag last
//
// All three functions can be interrupted at any time, and the next call resumes the work. An image or
// a folder becomes visible only when all of it is there and verified.
package publish
