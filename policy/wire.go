package policy

import (
	"encoding/json"
	"errors"
	"fmt"
)

// MaxSetBytes bounds a set as JSON.
const MaxSetBytes = 3 << 20

// wireSet is a set as agents receive it.
type wireSet struct {
	Set
	Requires []string `json:"requires,omitempty"` // see feature
}

// wireHead is what an agent reads of a set whose features it lacks. No feature may change the form of these fields.
type wireHead struct {
	Generation uint64   `json:"generation"`
	Workload   Workload `json:"workload"`
	Requires   []string `json:"requires"`
}

// Encode returns the set as JSON for DecodeSet.
func (s *Set) Encode() ([]byte, error) {
	sent := wireSet{*s, s.Features()}
	sent.Mesh.Lineage = nil // the policies already follow it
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

// DecodeSet parses the output of Encode. For a set that requires an unknown feature, it returns the result of
// Unsupported. It ignores unknown fields, but rejects values that valid policies cannot produce, such as unknown match
// types or an unset mode.
func DecodeSet(data []byte) (*Set, error) {
	if len(data) > MaxSetBytes {
		return nil, fmt.Errorf("policy set has %d bytes; at most %d are allowed", len(data), MaxSetBytes)
	}
	var w *wireSet
	err := json.Unmarshal(data, &w)
	if err != nil || (w != nil && len(w.Requires) > 0) { // an unknown feature may be the cause of the error
		if denial := unsupported(data); denial != nil {
			return denial, nil
		}
	}
	if err != nil {
		return nil, fmt.Errorf("policy set: %w", err)
	}
	if w == nil {
		return nil, errors.New("policy set is null; it should be an object")
	}
	if err := checkSet(&w.Set); err != nil {
		return nil, err
	}
	return &w.Set, nil
}

// unsupported returns the denial for an encoded set that requires an unknown feature, and otherwise nil.
func unsupported(data []byte) *Set {
	var head wireHead
	if json.Unmarshal(data, &head) != nil {
		return nil
	}
	lacking := unknownFeatures(head.Requires)
	if len(lacking) == 0 {
		return nil
	}
	return (&Set{Generation: head.Generation, Workload: head.Workload}).Unsupported(lacking)
}

// String returns NAMESPACE/NAME, or the account where there is no name.
func (w Workload) String() string {
	if w.Name != "" {
		return w.Namespace + "/" + w.Name
	}
	return w.Namespace + "/sa/" + w.ServiceAccount
}
