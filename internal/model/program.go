package model

import (
	"bytes"
	"encoding/binary"
)

// ProgramHead is the number of bytes at the beginning of a file that IsProgram looks at.
const ProgramHead = 64

// IsProgram reports whether a file is a program: a script with a "#!" line, or a file in the format
// ELF, Mach-O or APE (llamafile). head is its first ProgramHead bytes, or all of a shorter file.
//
// The mode alone does not tell, because many network drives give every file mode 755. Digests
// depend on the answer, so it is part of Rules2 and must not change.
func IsProgram(head []byte) bool {
	head = head[:min(len(head), ProgramHead)]
	// A safetensors file begins with a length of 64 bits, whose lower half can look like anything.
	if len(head) >= 8 && binary.LittleEndian.Uint32(head[4:]) == 0 {
		return false
	}
	if rest, ok := bytes.CutPrefix(head, []byte("#!")); ok {
		return namesInterpreter(rest)
	}
	if len(head) < 8 {
		return false
	}
	switch string(head[:4]) {
	case "\x7fELF":
		return true
	case "\xfe\xed\xfa\xce", "\xfe\xed\xfa\xcf", "\xce\xfa\xed\xfe", "\xcf\xfa\xed\xfe": // Mach-O
		return true
	case "\xca\xfe\xba\xbe", "\xca\xfe\xba\xbf":
		// Mach-O for this many architectures. A Java class has its version here, at least 45.
		return binary.BigEndian.Uint32(head[4:]) < 45
	}
	switch string(head[:8]) {
	case "MZqFpD='", "jartsr='", "APEDBG='": // jart/cosmopolitan, ape/specification.md
		return true
	}
	return false
}

// namesInterpreter reports whether the bytes after "#!" begin with a line of text, such as
// "/bin/sh". One in 65,536 files of raw numbers begins with "#!" too.
func namesInterpreter(rest []byte) bool {
	line, _, _ := bytes.Cut(rest, []byte("\n"))
	line = bytes.Trim(line, " \t\r")
	isControl := func(r rune) bool { return r < ' ' && r != '\t' }
	if len(line) < 2 || bytes.ContainsFunc(line, isControl) {
		return false
	}
	return line[0] == '/' || len(line) >= 4 && isASCII(string(line))
}
