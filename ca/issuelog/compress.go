package issuelog

import (
	"context"
	"errors"
	"io/fs"
	"sync"

	"github.com/klauspost/compress/zstd"

	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/infile"
)

const compressedSuffix = ".zst"

var decoder = sync.OnceValues(func() (*zstd.Decoder, error) {
	return zstd.NewReader(nil, zstd.WithDecoderMaxMemory(MaxBundle))
})

// ReadCompressed reads a bundle (a file of 256 entries) that Maintain has compressed. path is the name it had before.
func ReadCompressed(path string) ([]byte, error) {
	data, err := infile.Read(path+compressedSuffix, MaxBundle)
	if err != nil {
		return nil, err
	}
	d, err := decoder()
	if err != nil {
		return nil, err
	}
	return d.DecodeAll(data, nil)
}

// readBundle reads a full bundle, whether it is compressed or not.
func (l *Log) readBundle(n int64) ([]byte, error) {
	path := l.disk.path(BundlePath(n, TileWidth))
	data, err := infile.Read(path, MaxBundle)
	if errors.Is(err, fs.ErrNotExist) {
		return ReadCompressed(path)
	}
	return data, err
}

// compress compresses the full bundles before end, except for pruned ones. The original is removed only once its
// replacement is durable.
func (l *Log) compress(ctx context.Context, p *Pruned, end int64) error {
	encoder, err := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(512<<10))
	if err != nil {
		return err
	}
	for ; l.compressed < end && ctx.Err() == nil; l.compressed++ {
		if p.Lacks(l.compressed) {
			continue
		}
		name := BundlePath(l.compressed, TileWidth)
		data, err := infile.Read(l.disk.path(name), MaxBundle)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		} else if err != nil {
			return err
		}
		if err := l.disk.replace(name+compressedSuffix, encoder.EncodeAll(data, nil)); err != nil {
			return err
		}
		if err := durable.RemoveFile(l.disk.path(name)); err != nil {
			return err
		}
	}
	return nil
}
