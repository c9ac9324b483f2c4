// Package access decides what a node or a Pod may read through the mirror, and with which account (ADR 11). The mirror's
// handler asks it before each answer.
//
// A node may read the images of its cluster's desired models, public images, and what a registry gives to one of its Pods
// (access.go). For a Pod, only the registry's answer to that Pod counts (podaccess.go). A node that may read a desired
// image may read its signatures (signatures.go).
package access
