package operator

import (
	"bufio"
	"bytes"
	"fmt"
	"os"

	"github.com/klauspost/compress/zstd"
)

const (
	blockSize = 256 << 10
	// maxLine is far above the size of any audit record.
	maxLine = 4 << 20
)

// linesBackward calls each for the lines of a file, from the last to the first, while it returns true.
func linesBackward(path string, each func(line []byte) (bool, error)) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	var data []byte // the part of a line that starts in an earlier block
	for offset := info.Size(); offset > 0; {
		if len(data) > maxLine {
			return fmt.Errorf("%s has a line of more than %d bytes", path, maxLine)
		}
		n := min(offset, blockSize)
		offset -= n
		data = append(make([]byte, n, int(n)+len(data)), data...)
		if _, err := f.ReadAt(data[:n], offset); err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
		for i := bytes.LastIndexByte(data, '\n'); i >= 0; i = bytes.LastIndexByte(data, '\n') {
			if more, err := each(data[i+1:]); !more || err != nil {
				return err
			}
			data = data[:i]
		}
	}
	_, err = each(data)
	return err
}

// compressedLines calls each for the lines of a Zstandard file, in order.
func compressedLines(path string, each func(line []byte) error) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	decoder, err := zstd.NewReader(f, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(16<<20))
	if err != nil {
		return err
	}
	defer decoder.Close()
	lines := bufio.NewScanner(decoder)
	lines.Buffer(nil, maxLine)
	for lines.Scan() {
		if err := each(lines.Bytes()); err != nil {
			return err
		}
	}
	if err := lines.Err(); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return nil
}
