package model

import (
	"encoding/binary"
	"math/rand/v2"
	"strings"
	"testing"
)

func TestIsProgram(t *testing.T) {
	for name, c := range map[string]struct {
		head string
		want bool
	}{
		"script":              {"#!/bin/sh\necho", true},
		"no line end":         {"#!/bin/sh", true},
		"space and CRLF":      {"#! /usr/bin/env python3\r\n", true},
		"long first line":     {"#!/" + strings.Repeat("模型/", 30), true},
		"script with payload": {"#!/bin/sh\n\x00\x01", true},
		"ELF":                 {"\x7fELF\x02\x01\x01\x00", true},
		"Mach-O":              {"\xcf\xfa\xed\xfe\x0c\x00\x00\x01", true},
		"universal Mach-O":    {"\xca\xfe\xba\xbe\x00\x00\x00\x02", true},
		"llamafile":           {"MZqFpD='\n", true},
		"Java class":          {"\xca\xfe\xba\xbe\x00\x00\x00\x41", false},
		"empty":               {"", false},
		"module":              {"import torch\n", false},
		"GGUF":                {"GGUF\x03\x00\x00\x00", false},
		"safetensors":         {"#!\x00\x00\x00\x00\x00\x00{", false},
		"raw numbers":         {"#!\x80\x3f\x12\xa0\x81\x3f", false},
	} {
		if got := IsProgram([]byte(c.head)); got != c.want {
			t.Errorf("%s: %v", name, got)
		}
	}
}

// No length of a safetensors header looks like a program, and bytes after the head do not count.
func FuzzIsProgram(f *testing.F) {
	f.Add(uint32(0x464c457f), []byte("#!/"+strings.Repeat("a", ProgramHead)+"\x00"))
	random := rand.New(rand.NewPCG(1, 2))
	for range 50 {
		f.Add(random.Uint32()<<24|0x2f2123, []byte("{}"))
	}
	f.Fuzz(func(t *testing.T, length uint32, b []byte) {
		if IsProgram(append(binary.LittleEndian.AppendUint64(nil, uint64(length)), b...)) {
			t.Errorf("weights with a header of %#x bytes are a program", length)
		}
		if IsProgram(b) != IsProgram(b[:min(len(b), ProgramHead)]) {
			t.Errorf("the answer for %q depends on more than its head", b)
		}
	})
}
