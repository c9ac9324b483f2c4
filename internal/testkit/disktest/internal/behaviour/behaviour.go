// Package behaviour has the message with which package disktest controls its device.
package behaviour

// Fault is what a device does wrong.
type Fault int

// The values of Fault.
const (
	None          Fault = iota
	Hold                // writes wait for the next Behaviour
	Fail                // writes end with an I/O error
	IgnoreFlushes       // writes stay in the cache
	PowerOff            // what was not flushed is lost, and all requests fail
	BadSector           // reads that contain the marker fail, until it is written again
)

// Behaviour says how a device treats writes.
type Behaviour struct {
	Fault Fault
	// Marker limits Hold and Fail to the writes that contain it. Without one, they apply to flushes too.
	Marker string
	// Rate is in bytes per second. 0 means no limit.
	Rate float64
	// Flip is the offset of a byte that the device inverts once. 0 means none.
	Flip int64
}
