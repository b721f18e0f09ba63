package policy

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
)

// MaxSetBytes bounds a set as JSON.
const MaxSetBytes = 3 << 20

// Encode returns the set as JSON for DecodeSet.
func (s *Set) Encode() ([]byte, error) {
	sent := *s
	sent.Mesh.Lineage = nil // the policies already follow it, and DecodeSet rejects fields that it does not know
	sent.Mesh.TLS = MeshTLS{}
	data, err := json.Marshal(&sent)
	if err != nil {
		return nil, fmt.Errorf("policies of %s: %w", s.Workload, err)
	}
	if len(data) > MaxSetBytes {
		return nil, fmt.Errorf(
			"the policies of %s are %d bytes; at most %d are allowed: select it with fewer or smaller policies",
			s.Workload, len(data), MaxSetBytes)
	}
	return data, nil
}

// DecodeSet parses the output of Encode. It rejects anything that valid policies cannot produce, such as unknown
// fields, unknown match types or an unset mode.
func DecodeSet(data []byte) (*Set, error) {
	if len(data) > MaxSetBytes {
		return nil, fmt.Errorf("policy set has %d bytes; at most %d are allowed", len(data), MaxSetBytes)
	}
	dec := json.NewDecoder(bytes.NewReader(data))
	dec.DisallowUnknownFields()
	var s *Set
	if err := dec.Decode(&s); err != nil {
		return nil, fmt.Errorf("policy set: %w", err)
	}
	if _, err := dec.Token(); !errors.Is(err, io.EOF) {
		return nil, errors.New("policy set: more than one JSON value")
	}
	if s == nil {
		return nil, errors.New("policy set is null; it should be an object")
	}
	if err := s.check(); err != nil {
		return nil, err
	}
	return s, nil
}

// String returns NAMESPACE/NAME, or the account where there is no name.
func (w Workload) String() string {
	if w.Name != "" {
		return w.Namespace + "/" + w.Name
	}
	return w.Namespace + "/sa/" + w.ServiceAccount
}
