package evidence

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/klauspost/compress/zstd"
)

// A large snapshot is partsMagic and then parts: each a length and a sealed, compressed snapshot. The first has no
// entries, and each of the others has those of one shard. Only one part at a time is held as JSON.
const (
	partsMagic = "chancery consumers 2\n"
	// maxSinglePartEntries is the largest snapshot that is written in one piece.
	maxSinglePartEntries = 20_000
	maxPart              = 256 << 20
)

func partContext(i int) string { return fmt.Sprintf("consumers of a server, format 2, part %d", i) }

// encodeParts encodes a snapshot without entries, and the ledger's entries.
func (f *snapshotFile) encodeParts(head *snapshot, holders *shardHolders, now time.Time) ([]byte, error) {
	encoder, err := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithEncoderLevel(zstd.SpeedFastest))
	if err != nil {
		return nil, err
	}
	out := []byte(partsMagic)
	for i := range 1 + shards {
		part := head
		if i > 0 {
			part = &snapshot{Instance: head.Instance, Entries: map[uint64]savedEntry{}}
			f.saveShard(i-1, holders[i-1], part, now)
		}
		data, err := json.Marshal(part)
		if err != nil {
			return nil, err
		}
		sealed := f.sealer.Seal(encoder.EncodeAll(data, nil), partContext(i))
		out = append(binary.BigEndian.AppendUint32(out, uint32(len(sealed))), sealed...)
	}
	return out, nil
}

// decodeSnapshot reads either form. It returns the entries separately.
func (f *snapshotFile) decodeSnapshot(file []byte) (head *snapshot, _ map[uint64]*entry, _ error) {
	entries := map[uint64]*entry{}
	add := func(data []byte) error {
		part := new(snapshot)
		if err := json.Unmarshal(data, part); err != nil {
			return err
		}
		if head == nil {
			head = part
		} else if part.Instance != head.Instance {
			return errors.New("its parts are from different processes")
		} else {
			head.Holders = append(head.Holders, part.Holders...)
		}
		for consumer, e := range part.Entries {
			entries[consumer] = e.load()
		}
		return nil
	}
	rest, inParts := bytes.CutPrefix(file, []byte(partsMagic))
	if !inParts {
		data, err := f.sealer.Open(file, snapshotContext)
		if err == nil {
			err = add(data)
		}
		return head, entries, err
	}
	decoder, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(maxPart))
	if err != nil {
		return nil, nil, err
	}
	defer decoder.Close()
	for i := range 1 + shards {
		if len(rest) < 4 || uint64(binary.BigEndian.Uint32(rest)) > uint64(len(rest)-4) {
			return nil, nil, errors.New("it is truncated")
		}
		end := 4 + int(binary.BigEndian.Uint32(rest))
		data, err := f.sealer.Open(rest[4:end], partContext(i))
		if err == nil {
			data, err = decoder.DecodeAll(data, nil)
		}
		if err == nil {
			err = add(data)
		}
		if rest = rest[end:]; err != nil {
			return nil, nil, err
		}
	}
	return head, entries, nil
}
