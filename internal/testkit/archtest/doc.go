// Package archtest contains only tests of the source tree. They check that imports point in one direction, according to
// the table in imports_test.go: the components of Shoal communicate over HTTP or BitTorrent. They also compare pages of
// docs with the source: links, packages, metrics, limits, and the functions of one-layer.md.
package archtest
