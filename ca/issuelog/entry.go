package issuelog

import (
	"encoding/base64"
	"encoding/binary"
	"encoding/json/v2"
	"errors"
	"fmt"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/internal/text"
)

// Entry is one leaf of the tree: a record of the audit log, with the certificate if the record reports one.
type Entry struct {
	audit.Record
	Certificate []byte `json:"certificate,omitempty"` // DER, in entries of event issued
}

// MaxEntry is the largest entry that a bundle's two-byte length can describe.
const MaxEntry = 1<<16 - 1

// MaxBundle is the size of a bundle of maximum-size entries.
const MaxBundle = TileWidth * (2 + MaxEntry)

// maxField limits each requester field, so that long token claims cannot make an entry too large.
const maxField = 512

// maxAncestry is the room for the ca.Ancestry with which the detail of a renewal starts.
const maxAncestry = 1280

// appendEntry appends a record as a length-prefixed entry. It skips records that are not about a certificate, and then
// returns false.
func appendEntry(b []byte, r audit.Record) (_ []byte, ok bool, err error) {
	switch r.Event {
	case audit.Intent, audit.Issued, audit.Failed:
	default:
		return b, false, nil
	}
	if r.Serial == "" { // a CRL, which is public and has no serial
		return b, false, nil
	}
	for _, s := range []*string{
		&r.Requester.Remote, &r.Requester.Method, &r.Requester.User, &r.Requester.Cluster, &r.Requester.Namespace,
		&r.Requester.ServiceAccount, &r.Requester.Pod, &r.Requester.PodUID, &r.Requester.Node,
		&r.Requester.CredentialID,
	} {
		if len(*s) > maxField {
			*s = text.Clip(*s, maxField)
		}
	}
	limit := maxField
	if r.Requester.Presented() != "" {
		limit += maxAncestry
	}
	if len(r.Detail) > limit {
		r.Detail = text.Clip(r.Detail, limit)
	}
	start := len(b)
	b = r.AppendJSON(append(b, 0, 0)) // the two bytes get the length below
	if len(r.Certificate) > 0 {       // reopen the JSON object, and add a field
		b = append(b[:len(b)-1], `,"certificate":"`...)
		b = append(base64.StdEncoding.AppendEncode(b, r.Certificate), `"}`...)
	}
	n := len(b) - start - 2
	if n > MaxEntry {
		return b[:start], false, fmt.Errorf("the entry for serial %s has %d bytes; the limit is %d",
			r.Serial, n, MaxEntry)
	}
	binary.BigEndian.PutUint16(b[start:], uint16(n))
	return b, true, nil
}

// DecodeEntry reads an entry, strictly.
func DecodeEntry(data []byte) (*Entry, error) {
	if len(data) > MaxEntry {
		return nil, fmt.Errorf("entry has %d bytes; the limit is %d", len(data), MaxEntry)
	}
	e := new(Entry)
	if err := json.Unmarshal(data, e, json.RejectUnknownMembers(true)); err != nil {
		return nil, fmt.Errorf("decoding entry: %w", err)
	}
	switch {
	case e.Serial == "":
		return nil, errors.New("decoding entry: no serial")
	case e.Event != audit.Intent && e.Event != audit.Issued && e.Event != audit.Failed:
		return nil, fmt.Errorf("decoding entry: event %q is invalid in an issuance log", e.Event)
	case (e.Event == audit.Issued) != (len(e.Certificate) > 0):
		return nil, fmt.Errorf("decoding entry: unexpected or missing certificate in event %q", e.Event)
	}
	return e, nil
}
