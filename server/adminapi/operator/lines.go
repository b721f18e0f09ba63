package operator

import (
	"bytes"
	"fmt"

	"github.com/klauspost/compress/zstd"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/internal/infile"
)

const blockSize = 256 << 10

// linesBackward calls each for the lines of a file, from the last to the first, while it returns true. A line longer
// than audit.MaxLine is abridged; size is its original length.
func linesBackward(path string, each func(line []byte, size int64) (bool, error)) error {
	f, err := infile.OpenGuarded(path)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	var data []byte   // read but not delivered: the end of a line that starts in an earlier block
	var dropped int64 // bytes of that line which followed data
	deliver := func(line []byte) (bool, error) {
		size := int64(len(line)) + dropped
		if dropped = 0; size > audit.MaxLine {
			line = audit.AbridgeLine(line, size)
		}
		return each(line, size)
	}
	for offset := info.Size(); offset > 0; {
		// Keep only the beginning of an overlong line, so that memory stays bounded.
		if extra := len(data) - audit.MaxLine; extra > 0 {
			data = data[:audit.MaxLine]
			dropped += int64(extra)
		}
		n := min(offset, blockSize)
		offset -= n
		data = append(make([]byte, n, int(n)+len(data)), data...)
		if _, err := f.ReadAt(data[:n], offset); err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
		for i := bytes.LastIndexByte(data, '\n'); i >= 0; i = bytes.LastIndexByte(data, '\n') {
			if more, err := deliver(data[i+1:]); !more || err != nil {
				return err
			}
			data = data[:i]
		}
	}
	_, err = deliver(data)
	return err
}

// compressedLines calls each for the lines of a Zstandard file, in order. Long lines are abridged.
func compressedLines(path string, each func(line []byte, size int64) error) error {
	f, err := infile.OpenGuarded(path)
	if err != nil {
		return err
	}
	defer f.Close()
	decoder, err := zstd.NewReader(f, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(16<<20))
	if err != nil {
		return err
	}
	defer decoder.Close()
	if err := audit.EachLine(decoder, each); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return nil
}
