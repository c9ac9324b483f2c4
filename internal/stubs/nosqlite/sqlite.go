// Package sqlite replaces github.com/go-llsqlite/adapter. Wherever Go finds a C compiler, anacrolix/torrent imports it
// for a storage that Shoal does not use. Go would then compile SQLite, and link many tests with the slow linker for C.
// The library's tag nosqlite avoids that, too, but a plain go test has no tags.
//
// go.mod has the replace directive. Programs that import Shoal do not need it.
package sqlite

import "errors"

// ErrDisabled is the error of every function.
var ErrDisabled = errors.New("sqlite: not built in, Shoal has its own storage")

// Conn is a database. None is ever open.
type Conn struct{}

// OpenConn always fails.
func OpenConn(string, int) (*Conn, error) { return nil, ErrDisabled }

// Close always fails.
func (*Conn) Close() error { return ErrDisabled }

// Stmt has the method that the library calls for a row.
type Stmt struct{ row }

type row interface{ ColumnInt(column int) int }
