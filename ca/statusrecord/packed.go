package statusrecord

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/serials"
	"github.com/chancery-project/chancery/ca/store"
)

// A long list of revoked certificates is packed. A replica's serials are encrypted counters (package serials), so the
// record stores the sealed key and each serial's counter, its position. Counters that are close together compress to
// about a byte each. A reader encrypts them again to get the serials.

const (
	// MaxPacked limits the revoked certificates of a record with a packed list.
	MaxPacked = 300_000

	keyContext  = "serial key of a status record"
	logIDBytes  = 4
	maxUnpacked = 32 << 20
	// packedOverhead covers the sealed key and two lengths.
	packedOverhead = 128
)

// Shared is a list of revoked certificates that fits into a record.
type Shared struct {
	Revoked []Revoked
	Omitted int // how many more did not fit
	Bytes   int // of Revoked in a record; see Store.Limit
	packed  *packing
}

// Share sets a record's revoked certificates.
func (n *Record) Share(s Shared) {
	n.Revoked = s.Revoked
	n.Omitted = uint64(s.Omitted)
	n.packed = s.packed
	n.sharedBytes = s.Bytes
}

// packing is a list of certificates with the serials of one key stored by their positions. It is immutable.
type packing struct {
	all   []Revoked
	plain []Revoked // those of all that are not in data
	key   serials.Key
	data  []byte
	sum   [sha256.Size]byte // of a list that was read: identifies its stored form
}

// packing returns the packed form of Revoked, or nil if there is none or Revoked was replaced since.
func (n *Record) packing() *packing {
	if n.packed != nil && identical(n.packed.all, n.Revoked) {
		return n.packed
	}
	return nil
}

// identical reports whether two slices are the same memory.
func identical(a, b []Revoked) bool { return len(a) == len(b) && (len(a) == 0 || &a[0] == &b[0]) }

// Limit returns the bytes that a record in this store has for revoked certificates and consumers together.
func (b *Store) Limit() int { return store.StatusRecordLimit(b.config.Store) - restOfRecord }

// Pack sorts and deduplicates certificates, and returns those that fit in a record. If the list is long and key is not
// nil, it stores the serials that were generated with that key in about a byte each.
func (b *Store) Pack(all []Revoked, key *[32]byte) Shared {
	slices.SortStableFunc(all, compare)
	all = slices.CompactFunc(all, func(a, b Revoked) bool { return compare(a, b) == 0 })
	room := b.Limit()
	const plainBytes = 20
	if key != nil && len(all) > min(MaxRevoked, room/2/plainBytes) { // half of the room stays for consumers
		if s := pack(all, *key, room); s.packed != nil {
			return s
		}
	}
	fit, omitted := b.Fit(all)
	plain, _ := appendRevoked(nil, fit, base(fit)) // writing the record reports an error
	return Shared{Revoked: fit, Omitted: omitted, Bytes: len(plain)}
}

// located is a certificate whose serial has a position.
type located struct {
	*Revoked
	logID uint32
	serials.Position
}

// compareGroup orders certificates by the fields that a group of encodeLocated shares.
func (l *located) compareGroup(o *located) int {
	return cmp.Or(cmp.Compare(l.Revocation, o.Revocation), cmp.Compare(l.Issuer, o.Issuer),
		cmp.Compare(l.logID, o.logID), cmp.Compare(l.Run, o.Run))
}

// pack packs as many of the sorted certificates as fit into room bytes. Those whose serials the key did not generate
// stay plain, and get the room that is left. The result is empty if the key has generated none of the serials.
func pack(all []Revoked, key serials.Key, room int) Shared {
	p := &packing{key: key}
	cipher := key.Cipher()
	found := make([]located, 0, len(all))
	var serial []byte
	for i := range all {
		r := &all[i]
		serial, _ = hex.AppendDecode(serial[:0], []byte(r.Serial))
		if len(r.Serial) == 2*len(serial) && len(serial) == logIDBytes+serials.Size && r.NotAfter.Unix() >= 0 {
			if at, ok := cipher.Locate(serial[logIDBytes:]); ok {
				found = append(found, located{r, binary.BigEndian.Uint32(serial), at})
				continue
			}
		}
		p.plain = append(p.plain, *r)
	}
	slices.SortFunc(found, func(a, b located) int { return cmp.Or(a.compareGroup(&b), cmp.Compare(a.Index, b.Index)) })
	found = found[:min(len(found), MaxPacked)]
	room -= packedOverhead
	// Shorten the list in proportion to the excess until it fits.
	for ; ; found = found[:len(found)*room/len(p.data)*99/100] {
		var err error
		p.data, err = encodeLocated(found)
		if err != nil || len(found) == 0 {
			return Shared{}
		} else if len(p.data) <= room {
			break
		}
	}
	p.plain, _ = fitInto(p.plain, room-len(p.data)+restOfRecord)
	p.plain = p.plain[:min(len(p.plain), MaxPacked-len(found))]
	p.all = all
	if len(found)+len(p.plain) < len(all) {
		p.all = slices.Clone(p.plain)
		for _, l := range found {
			p.all = append(p.all, *l.Revoked)
		}
		slices.SortFunc(p.all, compare)
	}
	plain, _ := appendRevoked(nil, p.plain, base(p.plain))
	return Shared{p.all, len(all) - len(p.all), packedOverhead + len(p.data) + len(plain), p}
}

// encodeLocated compresses groups of certificates. A group has the revocation, the issuer, the log ID, the run and a
// count, then the difference of each index from the previous one, and then that of each expiry.
func encodeLocated(all []located) ([]byte, error) {
	var b []byte
	for len(all) > 0 {
		head := &all[0]
		n := 1
		for n < len(all) && head.compareGroup(&all[n]) == 0 {
			n++
		}
		var err error
		if b, err = appendHead(b, *head.Revoked); err != nil {
			return nil, err
		}
		b = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint32(b, head.logID), head.Run)
		b = binary.AppendUvarint(b, uint64(n))
		index := uint64(0)
		expiry := int64(0)
		for _, l := range all[:n] {
			b = binary.AppendUvarint(b, l.Index-index)
			index = l.Index
		}
		for _, l := range all[:n] {
			b = binary.AppendVarint(b, l.NotAfter.Unix()-expiry)
			expiry = l.NotAfter.Unix()
		}
		all = all[n:]
	}
	encoder, err := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(512<<10),
		zstd.WithAllLitEntropyCompression(true))
	if err != nil {
		return nil, err
	}
	return encoder.EncodeAll(b, nil), nil
}

// append writes the key and the packed list. The key is sealed, because it predicts future serials.
func (p *packing) append(b []byte, s *keys.Sealer) []byte {
	for _, part := range [][]byte{s.Seal(p.key[:], keyContext), p.data} {
		b = append(binary.AppendUvarint(b, uint64(len(part))), part...)
	}
	return b
}

var errMalformed = errors.New("it is malformed")

// packed reads the rest of a record with a packed list. It returns known, which may be nil, if that is the same.
func (r *reader) packed(s *keys.Sealer, known *packing) (*packing, error) {
	key, err := s.Open(r.take(int(r.number(packedOverhead))), keyContext)
	if err != nil || r.bad || len(key) != len(serials.Key{}) {
		return nil, errMalformed
	}
	p := &packing{key: serials.Key(key), sum: sha256.Sum256(slices.Concat(key, r.rest))}
	if known != nil && known.sum == p.sum {
		return known, nil
	}
	p.data = bytes.Clone(r.take(int(r.number(store.MaxStatusRecord))))
	p.plain = r.revoked()
	if r.bad {
		return nil, errMalformed
	}
	decoder, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(maxUnpacked))
	if err != nil {
		return nil, err
	}
	defer decoder.Close()
	groups := new(reader)
	groups.rest, err = decoder.DecodeAll(p.data, nil)
	p.all = slices.Clone(p.plain)
	for cipher := p.key.Cipher(); err == nil && !groups.bad && len(groups.rest) > 0; {
		p.all = groups.located(p.all, cipher)
	}
	if err != nil || groups.bad {
		return nil, errMalformed
	}
	slices.SortFunc(p.all, compare)
	return p, nil
}

// located reads one group of encodeLocated.
func (r *reader) located(all []Revoked, cipher serials.Cipher) []Revoked {
	head := r.head()
	serial := append(bytes.Clone(r.take(logIDBytes)), make([]byte, serials.Size)...)
	at := serials.Position{Run: binary.BigEndian.Uint64(r.take(8))}
	first := len(all)
	count := int(r.number(uint64(MaxPacked - len(all))))
	all = slices.Grow(all, count)
	for range count {
		at.Index += r.number(math.MaxInt64)
		cipher.Put(serial[logIDBytes:], at)
		head.Serial = hex.EncodeToString(serial)
		all = append(all, head)
	}
	expiry := int64(0)
	for i := range count {
		zigzag := r.number(2*maxTime + 1) // a signed difference, as binary.AppendVarint writes it
		if expiry += int64(zigzag>>1) ^ -int64(zigzag&1); expiry < 0 || expiry > maxTime {
			r.bad = true
		}
		all[first+i].NotAfter = time.Unix(expiry, 0).UTC()
	}
	return all
}
