package ca

import (
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"math/bits"
	"slices"
	"strconv"
	"strings"

	"github.com/chancery-project/chancery/ca/audit"
)

// Ancestry names the certificates from which a certificate was renewed without a token, so that their revocation
// reaches it. It is zero for a certificate that was issued for a token.
//
// It has the first DirectAncestors of the chain of renewals. Of the later ones, numbered from 1, it has the parent, and
// each number that is left when the lowest set bits of the parent's number are cleared one by one. For the parent 13
// (binary 1101), those are 8, 12 and 13. So the size grows with the logarithm of the steps, and a logarithmic number of
// links leads to any ancestor.
type Ancestry struct {
	Steps uint64 // renewals since the last token
	Marks []Mark // oldest first
}

// DirectAncestors is how many of its first ancestors every certificate names. With the default lifetimes, that is a
// whole day of renewals.
const DirectAncestors = 48

// Mark stands for a serial in an Ancestry.
type Mark [8]byte

// MarkOf returns the mark of a serial, in hex as in the logs.
func MarkOf(serial string) Mark {
	sum := sha256.Sum256([]byte(serial))
	return Mark(sum[:])
}

// Next returns the ancestry of a renewal, given that of the presented certificate and its serial in hex.
func (a Ancestry) Next(serial string) Ancestry {
	keep := len(a.Marks)
	if a.Steps >= DirectAncestors {
		keep = max(0, keep-bits.TrailingZeros64(a.Steps-DirectAncestors+1))
	}
	return Ancestry{a.Steps + 1, slices.Concat(a.Marks[:keep], []Mark{MarkOf(serial)})}
}

// String returns STEPS.MARKS, with the marks in base64url. It is empty for the zero value.
func (a Ancestry) String() string {
	if a.Steps == 0 {
		return ""
	}
	var marks []byte
	for _, m := range a.Marks {
		marks = append(marks, m[:]...)
	}
	return strconv.FormatUint(a.Steps, 10) + "." + base64.RawURLEncoding.EncodeToString(marks)
}

// parseAncestry reverses String.
func parseAncestry(text string) (a Ancestry, err error) {
	if text == "" {
		return a, nil
	}
	steps, encoded, _ := strings.Cut(text, ".")
	marks, err := base64.RawURLEncoding.DecodeString(encoded)
	if err == nil {
		a.Steps, err = strconv.ParseUint(steps, 10, 63)
	}
	if err != nil || a.Steps == 0 || len(marks)%len(Mark{}) != 0 {
		return Ancestry{}, errors.New("the ancestry is malformed")
	}
	for m := range slices.Chunk(marks, len(Mark{})) {
		a.Marks = append(a.Marks, Mark(m))
	}
	return a, nil
}

// ancestryDetail starts the detail of a renewal's intent.
const ancestryDetail = "ancestry="

// describe puts the ancestry in front of an intent's detail.
func (a Ancestry) describe(detail string) string {
	if a.Steps == 0 {
		return detail
	}
	return strings.TrimSuffix(ancestryDetail+a.String()+", "+detail, ", ")
}

// AncestorsOf returns the marks of the certificates that an intent names as its credential or in its ancestry.
func AncestorsOf(intent *audit.Record) []Mark {
	parent := intent.Requester.Presented()
	if parent == "" {
		return nil
	}
	var a Ancestry
	if detail, ok := strings.CutPrefix(intent.Detail, ancestryDetail); ok {
		text, _, _ := strings.Cut(detail, ",")
		a, _ = parseAncestry(text) // the parent is known in any case
	}
	return append(a.Marks, MarkOf(parent))
}
