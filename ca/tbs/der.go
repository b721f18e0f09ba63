package tbs

import (
	"encoding/asn1"
	"fmt"
	"math/big"
	"math/bits"
	"slices"
	"time"

	"golang.org/x/crypto/cryptobyte"
	cbasn1 "golang.org/x/crypto/cryptobyte/asn1"
)

// encoder writes DER into one buffer. A cryptobyte.Builder allocates for each element, which is 35 times for an SVID.
type encoder struct {
	out []byte
	err error
}

func (e *encoder) result() ([]byte, error) {
	if e.err != nil {
		return nil, e.err
	}
	return e.out, nil
}

// raw appends bytes that are already encoded.
func (e *encoder) raw(der ...byte) { e.out = append(e.out, der...) }

// element writes an element whose contents are what the function appends. It reserves one byte for the length. From 128
// bytes on, DER needs the long form, so it then inserts the length's bytes before the contents.
func (e *encoder) element(tag cbasn1.Tag, contents func()) {
	e.raw(byte(tag), 0)
	start := len(e.out)
	contents()
	n := len(e.out) - start
	if n < 0x80 {
		e.out[start-1] = byte(n)
		return
	}
	length := [...]byte{byte(n >> 24), byte(n >> 16), byte(n >> 8), byte(n)}
	size := (bits.Len(uint(n)) + 7) / 8
	e.out[start-1] = 0x80 | byte(size)
	e.out = slices.Insert(e.out, start, length[len(length)-size:]...)
}

func (e *encoder) sequence(contents func()) { e.element(cbasn1.SEQUENCE, contents) }

func (e *encoder) bytes(tag cbasn1.Tag, contents []byte) {
	e.element(tag, func() { e.raw(contents...) })
}

func (e *encoder) text(tag cbasn1.Tag, contents string) {
	e.element(tag, func() { e.out = append(e.out, contents...) })
}

// oid writes an object identifier, whose first two arcs share one number.
func (e *encoder) oid(oid asn1.ObjectIdentifier) {
	// An arc is written in base 128, with the top bit set on all bytes but the last.
	arc := func(n int) {
		for shift := (bits.Len(uint(n)|1) - 1) / 7 * 7; shift > 0; shift -= 7 {
			e.raw(0x80 | byte(n>>shift))
		}
		e.raw(byte(n) & 0x7f)
	}
	e.element(cbasn1.OBJECT_IDENTIFIER, func() {
		arc(oid[0]*40 + oid[1])
		for _, n := range oid[2:] {
			arc(n)
		}
	})
}

// integer writes an INTEGER or an ENUMERATED. Only CRLs and CA certificates have any that vary.
func (e *encoder) integer(tag cbasn1.Tag, n *big.Int) {
	b := cryptobyte.NewBuilder(nil)
	b.AddASN1BigInt(n)
	e.raw(byte(tag))
	e.raw(b.BytesOrPanic()[1:]...) // without the builder's own tag
}

func (e *encoder) booleanTrue() { e.raw(byte(cbasn1.BOOLEAN), 1, 0xff) }

// time writes UTCTime up to 2049 and GeneralizedTime from then on (RFC 5280 section 4.1.2.5).
func (e *encoder) time(t time.Time) {
	t = t.UTC()
	year, month, day := t.Date()
	hour, minute, second := t.Clock()
	if year < 1950 || year > 9999 {
		e.err = fmt.Errorf("cannot encode the time %v: the year must be 1950 to 9999", t)
		return
	}
	tag := cbasn1.GeneralizedTime
	pairs := []int{year / 100, year % 100, int(month), day, hour, minute, second}
	if year < 2050 {
		tag = cbasn1.UTCTime
		pairs = pairs[1:]
	}
	e.element(tag, func() {
		for _, n := range pairs {
			e.raw('0'+byte(n/10), '0'+byte(n%10))
		}
		e.raw('Z')
	})
}

func (e *encoder) extension(oid asn1.ObjectIdentifier, critical bool, value func()) {
	e.sequence(func() {
		e.oid(oid)
		if critical {
			e.booleanTrue()
		}
		e.element(cbasn1.OCTET_STRING, value)
	})
}

func (e *encoder) authorityKeyID(id []byte) {
	e.extension(OIDAKI, false, func() {
		e.sequence(func() { e.bytes(cbasn1.Tag(0).ContextSpecific(), id) })
	})
}
