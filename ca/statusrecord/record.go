package statusrecord

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/statusrecord/migrate"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/trust"
)

// Limits on a record.
const (
	// MaxRevoked limits the revoked certificates. That many from one log fit in store.MaxStatusRecord bytes; some stores
	// hold less.
	MaxRevoked = 50_000
	// MaxCheckpoint is the largest checkpoint that agents read, in bytes.
	MaxCheckpoint = 4 << 10

	maxSerial = 20 // bytes (RFC 5280 section 4.1.2.2)
	maxIssuer = 64 // bytes of a key identifier
	revBytes  = 8  // of a revocation's ID
)

// Record is a replica's status record.
type Record struct {
	Replica  string    // the name that it is stored under
	Instance uint64    // random for each process
	Sequence uint64    // counts what that process wrote
	Seen     time.Time // when it was written, by the writer's clock
	Format   int       // highest format of the document that the replica reads
	LogID    uint32    // the prefix of its serials
	// Checkpoint is the last one of its issuance log, as signed; empty without a log.
	Checkpoint string
	// Acknowledged is the document version that the replica uses. It can open any prepared issuer of that version, and
	// has published the CRLs of all issuers to its agents.
	Acknowledged uint64
	// Resolved is the version of the document whose revocations it has looked for in its own log.
	Resolved uint64
	Revoked  []Revoked // what it found there, in the order of compare; empty without a log
	Omitted  uint64    // how many more it found, which did not fit
	Evidence Evidence  // what it knows of the consumers that it serves

	packed      *packing // of Revoked, if that is too long for the plain encoding; see Share
	sharedBytes int      // see Shared.Bytes
}

// Stopped reports whether the replica wrote this record as it shut down.
func (n *Record) Stopped() bool { return n.Evidence.stopped != "" }

// quiet is how long a replica must be unseen to count as stopped: the heartbeat interval plus a margin.
const quiet = HeartbeatInterval + 30*time.Second

// RunsFor returns how much longer the replica counts as running if it writes no other record, or 0 if it does not. A
// record from the far future has an unknown age, like one from a slow clock, and does not count.
func (n *Record) RunsFor(now time.Time) time.Duration {
	age := now.Sub(n.Seen)
	if n.Stopped() || age.Abs() >= quiet {
		return 0
	}
	return quiet - age
}

// Revoked is a certificate that matches a revocation in the document.
type Revoked struct {
	Serial     string    // hex, as in the document
	NotAfter   time.Time // in whole seconds
	Revocation string    // ID of the revocation
	Issuer     string    // ID of the certificate's issuer; empty: not known
}

// compare is the order in a record: what differs seldom comes first.
func compare(a, b Revoked) int {
	return cmp.Or(cmp.Compare(a.Revocation, b.Revocation), cmp.Compare(a.Issuer, b.Issuer),
		cmp.Compare(a.Serial, b.Serial))
}

// sameContent reports whether two records are equal, apart from when they were written.
func (n *Record) sameContent(o *Record) bool {
	return n.Checkpoint == o.Checkpoint && n.sameEssentials(o) && n.Evidence.equal(&o.Evidence)
}

// sameEssentials reports whether two records are equal in the fields whose changes are written promptly. It ignores
// what changes every second on a busy server: the checkpoint, and the evidence apart from its goal.
func (n *Record) sameEssentials(o *Record) bool {
	sameHeader := n.Format == o.Format && n.LogID == o.LogID && n.Acknowledged == o.Acknowledged
	sameSearch := n.Resolved == o.Resolved && n.Omitted == o.Omitted
	samePacking := (n.packing() == nil) == (o.packing() == nil)
	if !sameHeader || !sameSearch || !samePacking || !n.Evidence.Goal.Equal(o.Evidence.Goal) {
		return false
	}
	return identical(n.Revoked, o.Revoked) || slices.Equal(n.Revoked, o.Revoked)
}

// version of the encoding. Package migrate has the earlier ones.
const version = 4

const macBytes = 32

// bound returns the input of a record's MAC. The prefix separates it from documents, which are JSON.
func bound(td trust.Domain, replica string, body []byte) []byte {
	b := []byte("chancery note\x00")
	for _, name := range []string{td.String(), replica} {
		b = binary.AppendUvarint(b, uint64(len(name)))
		b = append(b, name...)
	}
	return append(b, body...)
}

// unhex reads hex in lower case, the one form in which it is compared.
func unhex(s string) ([]byte, bool) {
	b, err := hex.DecodeString(s)
	return b, err == nil && hex.EncodeToString(b) == s
}

// encode returns a record's stored form: the version, the fields in order, and the MAC. Numbers are uvarints.
// Certificates are grouped by revocation and issuer, and a serial omits the prefix that it shares with the previous
// one, so that each takes about 20 bytes.
func (n *Record) encode(s *keys.Sealer, td trust.Domain) ([]byte, error) {
	plain := n.Revoked
	packed := n.packing()
	if packed != nil {
		plain = packed.plain
	}
	for i := range plain {
		if i > 0 && compare(plain[i-1], plain[i]) >= 0 {
			return nil, errors.New("the certificates in the status record are not sorted")
		}
	}
	first := base(plain)
	if first < 0 {
		return nil, fmt.Errorf("certificate expiry %s is out of range", time.Unix(first, 0).UTC())
	}
	if len(plain) > MaxRevoked || len(n.Checkpoint) > MaxCheckpoint || n.Format < 0 || n.Seen.UnixMilli() < 0 {
		return nil, fmt.Errorf(
			"invalid status record: %d certificates (limit %d), checkpoint of %d bytes (limit %d), format %d, "+
				"time %s", len(plain),
			MaxRevoked, len(n.Checkpoint), MaxCheckpoint, n.Format, n.Seen)
	}
	b := append(make([]byte, 0, 256+len(n.Checkpoint)+24*len(plain)), version)
	b = binary.BigEndian.AppendUint64(b, n.Instance)
	b = binary.BigEndian.AppendUint32(b, n.LogID)
	for _, x := range []uint64{n.Sequence, uint64(n.Seen.UnixMilli()), uint64(n.Format), n.Acknowledged, n.Resolved,
		n.Omitted, uint64(len(n.Checkpoint))} {
		b = binary.AppendUvarint(b, x)
	}
	b = append(b, n.Checkpoint...)
	b, err := n.Evidence.append(b)
	if err != nil {
		return nil, err
	}
	if packed != nil { // a byte says whether a packed list follows
		b = packed.append(append(b, 1), s)
	} else {
		b = append(b, 0)
	}
	b = binary.AppendUvarint(b, uint64(first))
	if b, err = appendRevoked(b, plain, first); err != nil {
		return nil, err
	}
	return append(b, s.MAC(bound(td, n.Replica, b))...), nil
}

// Fit sorts and deduplicates certificates, and returns those that fit in a record in this store and the number that do
// not. Of duplicates it keeps the first.
func (b *Store) Fit(all []Revoked) (fit []Revoked, omitted int) {
	return fitInto(all, store.StatusRecordLimit(b.config.Store))
}

// fitInto does the work of Fit for a record of at most room bytes.
func fitInto(all []Revoked, room int) (fit []Revoked, omitted int) {
	slices.SortStableFunc(all, compare)
	fit = slices.CompactFunc(all, func(a, b Revoked) bool { return compare(a, b) == 0 })
	if len(fit) > MaxRevoked {
		fit, omitted = fit[:MaxRevoked], len(fit)-MaxRevoked
	}
	for {
		b, err := appendRevoked(nil, fit, base(fit))
		if err != nil || len(b) <= room-restOfRecord {
			return fit, omitted
		}
		keep := len(fit) * (room - restOfRecord) / len(b) * 99 / 100
		fit, omitted = fit[:keep], omitted+len(fit)-keep
	}
}

// restOfRecord is an upper bound on the rest of a record whose evidence lists no consumers.
const restOfRecord = MaxCheckpoint + 512 + MaxLeave*(1+maxIssuer)

// base returns the earliest expiry. The others are stored as offsets from it.
func base(all []Revoked) int64 {
	least := int64(math.MaxInt64)
	for _, r := range all {
		least = min(least, r.NotAfter.Unix())
	}
	if len(all) == 0 {
		return 0
	}
	return least
}

// appendRevoked writes a sorted list in groups. Expiries are stored as offsets from base.
func appendRevoked(b []byte, all []Revoked, base int64) (_ []byte, err error) {
	for len(all) > 0 {
		if b, all, err = appendGroup(b, all, base); err != nil {
			return nil, err
		}
	}
	return b, nil
}

// appendGroup writes the certificates at the head of all that have one revocation and issuer.
func appendGroup(b []byte, all []Revoked, base int64) (_ []byte, rest []Revoked, _ error) {
	head := all[0]
	end := slices.IndexFunc(all, func(r Revoked) bool {
		return r.Revocation != head.Revocation ||
			r.Issuer != head.Issuer
	})
	if end < 0 {
		end = len(all)
	}
	b, err := appendHead(b, head)
	if err != nil {
		return nil, nil, err
	}
	b = binary.AppendUvarint(b, uint64(end))
	var last []byte
	for _, r := range all[:end] {
		serial, ok := unhex(r.Serial)
		if !ok || len(serial) == 0 || len(serial) > maxSerial {
			return nil, nil, fmt.Errorf("serial %.50q must be 1 to %d bytes of hex", r.Serial, maxSerial)
		}
		same := shared(last, serial)
		// One byte has the length of the prefix shared with the previous serial in its top 3 bits, and the number of
		// other bytes in its low 5. A prefix of 7 or more bytes needs a second byte.
		b = append(b, byte(min(same, 7)<<5|(len(serial)-same)))
		if same >= 7 { // rare
			b = append(b, byte(same-7))
		}
		b = append(b, serial[same:]...)
		b = binary.AppendUvarint(b, uint64(r.NotAfter.Unix()-base))
		last = serial
	}
	return b, all[end:], nil
}

// appendHead writes the revocation and the issuer of a group.
func appendHead(b []byte, head Revoked) ([]byte, error) {
	id, ok := unhex(head.Revocation)
	if !ok || len(id) != revBytes {
		return nil, fmt.Errorf("revocation ID %.40q must be %d bytes of hex", head.Revocation, revBytes)
	}
	issuer, ok := unhex(head.Issuer)
	if !ok || len(issuer) > maxIssuer {
		return nil, fmt.Errorf("issuer %.140q must be at most %d bytes of hex", head.Issuer, maxIssuer)
	}
	return append(append(append(b, id...), byte(len(issuer))), issuer...), nil
}

// shared returns how many bytes two serials have in common at their beginning.
func shared(a, b []byte) int {
	n := 0
	for n < len(a) && n < len(b) && a[n] == b[n] {
		n++
	}
	return n
}

// decode authenticates and decodes a replica's record. It rejects non-canonical encodings.
func decode(data []byte, s *keys.Sealer, td trust.Domain, replica string) (*Record, error) {
	return decodeAfter(nil, data, s, td, replica)
}

// decodeAfter authenticates and decodes a replica's record. It reuses the packed list of the previous record, which may
// be nil, if that list is unchanged.
func decodeAfter(previous *Record, data []byte, s *keys.Sealer, td trust.Domain, replica string) (*Record, error) {
	if len(data) > store.MaxStatusRecord || len(data) < 1+macBytes {
		return nil, fmt.Errorf("it has %d bytes; expected %d to %d", len(data), 1+macBytes, store.MaxStatusRecord)
	}
	body := data[:len(data)-macBytes]
	have := data[len(data)-macBytes:]
	if !s.CheckMAC(bound(td, replica, body), have) {
		return nil, errors.New(
			"it was not written with this sealing key for this replica and trust domain, or was modified")
	}
	if body[0] < migrate.PlainVersion || body[0] > version {
		return nil, fmt.Errorf("it has version %d; this binary supports %d to %d: use a newer one", body[0],
			migrate.PlainVersion, version)
	}
	r := &reader{rest: body[1:]}
	n := &Record{
		Replica: replica, Instance: binary.BigEndian.Uint64(r.take(8)), LogID: binary.BigEndian.Uint32(r.take(4)),
	}
	n.Sequence = r.number(math.MaxUint64)
	n.Seen = time.UnixMilli(int64(r.number(maxTime * 1000))).UTC()
	n.Format = int(r.number(math.MaxInt32))
	n.Acknowledged = r.number(math.MaxUint64)
	n.Resolved = r.number(math.MaxUint64)
	n.Omitted = r.number(math.MaxUint64)
	n.Checkpoint = string(r.take(int(r.number(MaxCheckpoint))))
	n.Evidence = r.evidence(body[0] == version)
	if body[0] == migrate.PackedVersion || (body[0] == version && r.number(1) == 1) {
		var err error
		n.packed, err = r.packed(s, cmp.Or(previous, n).packed)
		if err != nil {
			return nil, err
		}
		n.Revoked = n.packed.all
	} else {
		n.Revoked = r.revoked()
		if r.bad {
			return nil, errMalformed
		}
	}
	return n, nil
}

// revoked reads the plain list of certificates, which ends a record.
func (r *reader) revoked() (all []Revoked) {
	base := int64(r.number(maxTime))
	least := int64(math.MaxInt64)
	for !r.bad && len(r.rest) > 0 {
		all = r.group(all, base, &least)
	}
	if len(all) == 0 {
		least = 0
	}
	r.bad = r.bad || least != base
	return all
}

// maxTime is the last second of the year 9999, as certificates have it.
const maxTime = 253402300799

// reader reads the parts of a record. After invalid input, bad is set and all further values are zero.
type reader struct {
	rest []byte
	bad  bool
}

// take reads n bytes.
func (r *reader) take(n int) []byte {
	if r.bad || n > len(r.rest) {
		r.bad = true
		return make([]byte, min(n, 8)) // enough for the numbers of fixed size
	}
	out := r.rest[:n]
	r.rest = r.rest[n:]
	return out
}

// number reads a uvarint of at most limit, in its one shortest form.
func (r *reader) number(limit uint64) uint64 {
	x, n := binary.Uvarint(r.rest)
	padded := n > 1 && r.rest[n-1] == 0
	if r.bad || n <= 0 || x > limit || padded {
		r.bad = true
		return 0
	}
	r.rest = r.rest[n:]
	return x
}

// head reads what appendHead wrote.
func (r *reader) head() Revoked {
	revocation := r.take(revBytes)
	issuer := int(r.take(1)[0])
	r.bad = r.bad || issuer > maxIssuer
	return Revoked{Revocation: hex.EncodeToString(revocation), Issuer: hex.EncodeToString(r.take(issuer))}
}

// group reads one group of certificates; see appendGroup. It lowers *least to the earliest expiry. Each certificate
// takes at least 3 bytes.
func (r *reader) group(all []Revoked, base int64, least *int64) []Revoked {
	head := r.head()
	count := int(r.number(MaxRevoked))
	if r.bad || count == 0 || len(all)+count > MaxRevoked || 3*count > len(r.rest) {
		r.bad = true
		return all
	}
	if len(all) > 0 && cmp.Or(cmp.Compare(all[len(all)-1].Revocation, head.Revocation),
		cmp.Compare(all[len(all)-1].Issuer, head.Issuer)) >= 0 {
		r.bad = true
		return all
	}
	all = slices.Grow(all, count)
	var last []byte
	for range count {
		serial := r.serial(last)
		at := base + int64(r.number(maxTime-uint64(base)))
		if r.bad || bytes.Compare(last, serial) >= 0 {
			r.bad = true
			return all
		}
		*least = min(*least, at)
		one := head
		one.Serial = hex.EncodeToString(serial)
		one.NotAfter = time.Unix(at, 0).UTC()
		all = append(all, one)
		last = serial
	}
	return all
}

// serial reads the serial that follows last; see appendGroup.
func (r *reader) serial(last []byte) []byte {
	mark := r.take(1)[0]
	same := int(mark >> 5)
	more := int(mark & 0x1f)
	if same == 7 {
		same += int(r.take(1)[0])
	}
	if r.bad || same > len(last) || same+more == 0 || same+more > maxSerial {
		r.bad = true
		return nil
	}
	out := slices.Concat(last[:same], r.take(more))
	if r.bad || shared(last, out) != same {
		r.bad = true
		return nil
	}
	return out
}
