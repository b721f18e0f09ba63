package infile

import (
	"io"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// decoder converts to UTF-8 from the encoding that a byte order mark names, and removes the mark. It leaves input
// without a mark unchanged.
func decoder() transform.Transformer { return unicode.BOMOverride(transform.Nop) }

// UTF8 decodes the contents of a text file, which is UTF-8 unless it starts with the byte order mark of UTF-16.
func UTF8(data []byte) []byte {
	decoded, _, _ := transform.Bytes(decoder(), data) // never fails, because invalid UTF-16 becomes U+FFFD
	return decoded
}

// Text is like UTF8, but returns a string.
func Text(data []byte) string { return string(UTF8(data)) }

// TextReader is like UTF8 for a stream.
func TextReader(r io.Reader) io.Reader { return transform.NewReader(r, decoder()) }
