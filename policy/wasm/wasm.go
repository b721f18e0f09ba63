// Package wasm writes WebAssembly's binary format, so that Chancery's small Envoy filters need no other toolchain and
// no committed binary. All values are 32-bit integers.
package wasm

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"slices"
)

// Code is a sequence of instructions.
type Code = []byte

const (
	typeI32  = 0x7f
	noResult = 0x40
	end      = 0x0b
)

// unsigned encodes a number in unsigned LEB128.
func unsigned(n int) []byte { return binary.AppendUvarint(nil, uint64(n)) }

// Constant encodes a number that is not negative, in signed LEB128.
func Constant(n int) Code {
	digits := unsigned(n)
	if last := &digits[len(digits)-1]; *last&0x40 != 0 {
		*last |= 0x80
		digits = append(digits, 0)
	}
	return append(Code{0x41}, digits...)
}

// Get reads a parameter or local.
func Get(local byte) Code { return Code{0x20, local} }

// Set writes a parameter or local.
func Set(local byte, value Code) Code { return slices.Concat(value, Code{0x21, local}) }

// Drop discards a value.
func Drop(value Code) Code { return slices.Concat(value, Code{0x1a}) }

// Exit returns a value from the function.
func Exit(value Code) Code { return slices.Concat(value, Code{0x0f}) }

// IsZero yields 1 if a is zero, and otherwise 0.
func IsZero(a Code) Code { return slices.Concat(a, Code{0x45}) }

// Equal yields 1 if a equals b.
func Equal(a, b Code) Code { return slices.Concat(a, b, Code{0x46}) }

// Less yields 1 if a is less than b, both unsigned.
func Less(a, b Code) Code { return slices.Concat(a, b, Code{0x49}) }

// Add yields a + b.
func Add(a, b Code) Code { return slices.Concat(a, b, Code{0x6a}) }

// Subtract yields a - b.
func Subtract(a, b Code) Code { return slices.Concat(a, b, Code{0x6b}) }

// Multiply yields a * b.
func Multiply(a, b Code) Code { return slices.Concat(a, b, Code{0x6c}) }

// Remainder yields a % b, both unsigned.
func Remainder(a, b Code) Code { return slices.Concat(a, b, Code{0x70}) }

// And yields a & b.
func And(a, b Code) Code { return slices.Concat(a, b, Code{0x71}) }

// Or yields a | b.
func Or(a, b Code) Code { return slices.Concat(a, b, Code{0x72}) }

// Load reads the byte at base+index.
func Load(base int, index Code) Code { return slices.Concat(index, Code{0x2d, 0}, unsigned(base)) }

// Store writes one byte.
func Store(address, value Code) Code { return slices.Concat(address, value, Code{0x3a, 0, 0}) }

// LoadWord reads the four bytes at base+index.
func LoadWord(base int, index Code) Code { return slices.Concat(index, Code{0x28, 0}, unsigned(base)) }

// StoreWord writes four bytes.
func StoreWord(address, value Code) Code { return slices.Concat(address, value, Code{0x36, 0, 0}) }

// Call calls an imported function.
func Call(index byte, arguments ...Code) Code {
	return append(slices.Concat(arguments...), 0x10, index)
}

// When runs the body if the condition is not zero.
func When(condition Code, body ...Code) Code {
	return slices.Concat(condition, Code{0x04, noResult}, slices.Concat(body...), Code{end})
}

// While repeats the body until the condition is zero.
func While(condition Code, body ...Code) Code {
	const loop, branch = 0x03, 0x0c
	return slices.Concat(Code{loop, noResult}, When(condition, slices.Concat(body...), Code{branch, 1}), Code{end})
}

// Function is an import or an export.
type Function struct {
	Module                      string // of an import; the default is env
	Name                        string
	Parameters, Results, Locals int
	Body                        Code
}

// Segment is initial content of the memory.
type Segment struct {
	Address int
	Data    []byte
}

// PageSize is the unit of memory.
const PageSize = 64 << 10

// sized prefixes data with its length.
func sized(data []byte) []byte { return append(unsigned(len(data)), data...) }

// section encodes a section of a module: its ID, its size, the number of its entries, and the entries.
func section(id byte, entries ...[]byte) []byte {
	return append([]byte{id}, sized(append(unsigned(len(entries)), slices.Concat(entries...)...))...)
}

// Assemble returns a module that exports its functions and a memory of fixed size.
func Assemble(imported, exported []Function, pages int, memory []Segment) []byte {
	const kindFunction, kindMemory = 0, 2
	integers := func(n int) []byte { return sized(bytes.Repeat([]byte{typeI32}, n)) }
	var types, imports, functions, bodies, data [][]byte
	exports := [][]byte{append(sized([]byte("memory")), kindMemory, 0)}
	for i, f := range slices.Concat(imported, exported) { // each has a type of its own, with the same index
		types = append(types, slices.Concat([]byte{0x60}, integers(f.Parameters), integers(f.Results)))
		entry := append(sized([]byte(f.Name)), kindFunction, byte(i))
		if i < len(imported) {
			imports = append(imports, append(sized([]byte(cmp.Or(f.Module, "env"))), entry...))
			continue
		}
		functions = append(functions, unsigned(i))
		exports = append(exports, entry)
		bodies = append(bodies, sized(slices.Concat([]byte{1, byte(f.Locals), typeI32}, f.Body, Code{end})))
	}
	for _, s := range memory {
		data = append(data, slices.Concat([]byte{0}, Constant(s.Address), Code{end}, sized(s.Data)))
	}
	size := slices.Concat([]byte{1}, unsigned(pages), unsigned(pages)) // with a maximum
	// The magic number and the version, then the sections for types, imports, functions, memory, exports, code and
	// data.
	return slices.Concat([]byte("\x00asm\x01\x00\x00\x00"), section(1, types...), section(2, imports...),
		section(3, functions...), section(5, size), section(7, exports...), section(10, bodies...),
		section(11, data...))
}
