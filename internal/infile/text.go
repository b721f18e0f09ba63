package infile

import (
	"bytes"
	"errors"
	"io"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// ErrNUL is the error for text that has a NUL byte after decoding. Parsers would give another cause, or skip the part
// of a file that a shell has appended in UTF-16.
var ErrNUL = errors.New("found NUL bytes instead of text; the likely cause is UTF-16 without a byte order mark, so " +
	"save it as UTF-8")

// decoder converts to UTF-8 from the encoding that a byte order mark names, and removes the mark. It leaves input
// without a mark unchanged. Its only error is ErrNUL, because invalid UTF-16 becomes U+FFFD.
func decoder() transform.Transformer {
	return transform.Chain(unicode.BOMOverride(transform.Nop), untilNUL{})
}

// untilNUL copies its input, and fails at the first NUL byte.
type untilNUL struct{ transform.NopResetter }

// Transform implements transform.Transformer.
func (untilNUL) Transform(dst, src []byte, atEOF bool) (written, read int, err error) {
	before, _, found := bytes.Cut(src, []byte{0})
	written, read, err = transform.Nop.Transform(dst, before, atEOF)
	if err == nil && found {
		err = ErrNUL
	}
	return written, read, err
}

// UTF8 decodes the contents of a text file, which is UTF-8 unless it starts with the byte order mark of UTF-16. Its
// only error is ErrNUL.
func UTF8(data []byte) ([]byte, error) {
	decoded, _, err := transform.Bytes(decoder(), data)
	if err != nil {
		return nil, err
	}
	return decoded, nil
}

// Text is like UTF8, but returns a string.
func Text(data []byte) (string, error) {
	decoded, err := UTF8(data)
	return string(decoded), err
}

// TextReader is like UTF8 for a stream. It returns the text before a NUL byte, and then ErrNUL.
func TextReader(r io.Reader) io.Reader { return transform.NewReader(r, decoder()) }
