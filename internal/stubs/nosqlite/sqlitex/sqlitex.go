// Package sqlitex has the further functions that anacrolix/torrent calls. See package sqlite.
package sqlitex

import sqlite "github.com/go-llsqlite/adapter"

// ExecScript always fails.
func ExecScript(*sqlite.Conn, string) error { return sqlite.ErrDisabled }

// Exec always fails.
func Exec(*sqlite.Conn, string, func(*sqlite.Stmt) error, ...any) error { return sqlite.ErrDisabled }
