package modelhub

import (
	"bytes"
	"cmp"
	"slices"
)

// The instructions, with the names that they have in pickletools.
const (
	opProto, opFrame, opStop, opMark           = 0x80, 0x95, '.', '('
	opNone, opNewTrue, opNewFalse              = 'N', 0x88, 0x89
	opBinInt, opBinInt1, opBinInt2, opLong1    = 'J', 'K', 'M', 0x8a
	opBinUnicode, opShortBinUnicode            = 'X', 0x8c
	opEmptyTuple, opTuple1, opTuple2, opTuple3 = ')', 0x85, 0x86, 0x87
	opEmptyDict, opSetItem, opSetItems         = '}', 's', 'u'
	opMemoize, opBinPut, opLongBinPut          = 0x94, 'q', 'r'
	opBinGet, opLongBinGet                     = 'h', 'j'
	opGlobal, opStackGlobal, opNewObj, opBuild = 'c', 0x93, 0x81, 'b'
)

// machine is pickle's stack machine. After an error, its methods return empty values.
type machine struct {
	rest    []byte // of the file
	stack   []*object
	marks   []int // heights of the stack
	memo    map[int64]*object
	cookies []savedCookie
	err     error
}

// step carries out one instruction.
func (m *machine) step(op byte) {
	switch op {
	case opProto:
		m.read(1)
	case opFrame:
		m.read(8)
	case opNone, opNewFalse, opEmptyTuple, opEmptyDict:
		m.push(&object{})
	case opNewTrue:
		m.push(&object{number: 1})
	case opBinInt1:
		m.push(&object{number: m.readNumber(1)})
	case opBinInt2:
		m.push(&object{number: m.readNumber(2)})
	case opBinInt:
		m.push(&object{number: int64(int32(m.readNumber(4)))})
	case opLong1: // a time after 2038
		m.push(&object{number: m.readNumber(m.readNumber(1))})
	case opShortBinUnicode:
		m.push(&object{text: string(m.read(m.readNumber(1)))})
	case opBinUnicode:
		m.push(&object{text: string(m.read(m.readNumber(4)))})
	case opGlobal: // a module and a class
		m.skipLine()
		m.skipLine()
		m.push(&object{})
	case opTuple1, opTuple2, opTuple3:
		m.pop(int(op-opTuple1) + 1)
		m.push(&object{})
	case opStackGlobal, opNewObj:
		m.pop(2)
		m.push(&object{})
	case opMemoize:
		m.memo[int64(len(m.memo))] = m.top()
	case opBinPut:
		m.memo[m.readNumber(1)] = m.top()
	case opLongBinPut:
		m.memo[m.readNumber(4)] = m.top()
	case opBinGet:
		m.push(m.memo[m.readNumber(1)])
	case opLongBinGet:
		m.push(m.memo[m.readNumber(4)])
	case opMark:
		m.marks = append(m.marks, len(m.stack))
	case opSetItem:
		m.setItems(m.pop(2))
	case opSetItems:
		m.setItems(m.popToMark())
	case opBuild: // gives an object its attributes
		if c, ok := cookieOf(m.top().items); ok {
			m.cookies = append(m.cookies, c)
		}
		m.pop(1)
	default:
		m.fail(errUnknown)
	}
}

func (m *machine) fail(err error) { m.err = cmp.Or(m.err, err) }

func (m *machine) read(n int64) []byte {
	if n > int64(len(m.rest)) {
		m.fail(errCutOff)
		return nil
	}
	taken := m.rest[:n]
	m.rest = m.rest[n:]
	return taken
}

// readNumber reads a number of n bytes without a sign. The lowest byte comes first.
func (m *machine) readNumber(n int64) (number int64) {
	for _, b := range slices.Backward(m.read(n)) {
		number = number<<8 | int64(b)
	}
	return number
}

func (m *machine) skipLine() { _, m.rest, _ = bytes.Cut(m.rest, []byte("\n")) }

func (m *machine) push(o *object) {
	if o == nil {
		m.fail(errMalformed)
		return
	}
	m.stack = append(m.stack, o)
}

func (m *machine) top() *object {
	if len(m.stack) == 0 {
		m.fail(errMalformed)
		return &object{}
	}
	return m.stack[len(m.stack)-1]
}

// pop removes n objects from the stack. The result is valid until the next push.
func (m *machine) pop(n int) []*object {
	if n < 0 || n > len(m.stack) {
		m.fail(errMalformed)
		return nil
	}
	taken := m.stack[len(m.stack)-n:]
	m.stack = m.stack[:len(m.stack)-n]
	return taken
}

func (m *machine) popToMark() []*object {
	if len(m.marks) == 0 {
		m.fail(errMalformed)
		return nil
	}
	height := m.marks[len(m.marks)-1]
	m.marks = m.marks[:len(m.marks)-1]
	return m.pop(len(m.stack) - height)
}

// maxKey is longer than each attribute of a cookie. A file could name a long key many times, and
// hashing it each time would take quadratic time.
const maxKey = 32

// setItems adds keys and values to the dictionary on top of the stack.
func (m *machine) setItems(pairs []*object) {
	dictionary := m.top()
	if dictionary.items == nil {
		dictionary.items = map[string]object{}
	}
	for ; len(pairs) >= 2; pairs = pairs[2:] {
		if key := pairs[0].text; len(key) <= maxKey {
			dictionary.items[key] = *pairs[1]
		}
	}
}
