package adminv1

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"iter"

	"google.golang.org/protobuf/encoding/protodelim"
	"google.golang.org/protobuf/proto"
)

// Limits of ApplyRegistrationsRequest.entries.
const (
	MaxEntries  = 50_000
	maxEntry    = 64 << 10
	maxUnpacked = 16 << 20
	maxPacked   = 1 << 20 // within the admin API's limit for a request
)

var errTooLarge = fmt.Errorf("the registrations exceed the limits of one file: %d entries, %d MiB, and %d MiB when "+
	"compressed; split it", MaxEntries, maxUnpacked>>20, maxPacked>>20)

// PackEntries encodes the entries of a request.
func PackEntries(entries []*FileEntry) ([]byte, error) {
	var packed bytes.Buffer
	w := gzip.NewWriter(&packed)
	size := 0
	for _, e := range entries {
		n, err := protodelim.MarshalTo(w, e)
		if err == nil && n > maxEntry {
			err = fmt.Errorf("it is larger than %d KiB", maxEntry>>10)
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", e.GetSource(), err)
		}
		size += n
	}
	if err := w.Close(); err != nil {
		return nil, err
	}
	if len(entries) > MaxEntries || size > maxUnpacked || packed.Len() > maxPacked {
		return nil, errTooLarge
	}
	return packed.Bytes(), nil
}

// UnpackEntries decodes the entries of a request one at a time, and stops after an error. Missing or truncated data is
// an error, so it never reads as a shorter list.
func UnpackEntries(packed []byte) iter.Seq2[*FileEntry, error] {
	return func(yield func(*FileEntry, error) bool) {
		unzipped, err := gzip.NewReader(bytes.NewReader(packed))
		if err != nil {
			yield(nil, fmt.Errorf("decoding the entries: %w", err))
			return
		}
		r := bufio.NewReader(unzipped)
		for count, size := 1, 0; ; count++ {
			if _, err := r.Peek(1); errors.Is(err, io.EOF) {
				return
			}
			e := new(FileEntry)
			if err := (protodelim.UnmarshalOptions{MaxSize: maxEntry}).UnmarshalFrom(r, e); err != nil {
				yield(nil, fmt.Errorf("decoding entry %d: %w", count, err))
				return
			}
			switch size += proto.Size(e); {
			case count > MaxEntries || size > maxUnpacked:
				err = errTooLarge
			case len(e.GetRegistration().ProtoReflect().GetUnknown()) > 0:
				err = fmt.Errorf("entry %d has a field that this server does not know; upgrade it", count)
			}
			if !yield(e, err) || err != nil {
				return
			}
		}
	}
}

// A command that can ask its user sends the metadata AskFirst. The server then rejects a change that harms a team with
// ReasonAffectsTeam, instead of only warning of it.
const (
	AskFirst          = "chancery-ask-first"
	ReasonAffectsTeam = "AFFECTS_TEAM"
)
