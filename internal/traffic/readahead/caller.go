package readahead

// Caller is what the reader of a file gives to the requests for it. Sources pass it on unchanged.
// Each field may be nil, and the functions are called from several goroutines.
type Caller struct {
	// Memory holds the ranges of the file, together with those of other files and Tuners.
	Memory *Memory
	// Arrived is told of the bytes of ranges as they arrive. The reader gets them only in order.
	Arrived func(n int)
	// Throttled is called whenever the server refuses a request as one too many.
	Throttled func()
}

// OnThrottle returns a Caller whose Throttled also calls slowDown.
func (c Caller) OnThrottle(slowDown func()) Caller {
	outer := c.Throttled
	c.Throttled = func() {
		slowDown()
		if outer != nil {
			outer()
		}
	}
	return c
}
