package wasm

import (
	"slices"
	"strings"
)

// Texts are the strings that a module passes to host functions, at an address of its memory.
type Texts struct {
	Address int
	All     []string
}

// Segment returns their place in the memory.
func (t Texts) Segment() Segment {
	return Segment{Address: t.Address, Data: []byte(strings.Join(t.All, ""))}
}

// Of pushes the address and the size of one of the texts.
func (t Texts) Of(s string) Code {
	return Span(t.Address+len(strings.Join(t.All[:slices.Index(t.All, s)], "")), len(s))
}

// Span pushes an address and a size, which is how host functions take a string.
func Span(address, size int) Code { return slices.Concat(Constant(address), Constant(size)) }

// Word reads the four bytes at an address.
func Word(address int) Code { return LoadWord(address, Constant(0)) }

// SetWord writes four bytes to an address.
func SetWord(address int, value Code) Code { return StoreWord(Constant(address), value) }

// Is yields 1 if a equals a number.
func Is(a Code, n int) Code { return Equal(a, Constant(n)) }
