// Package migrate converts an authority document that any release has stored to format 14. It is the only code that
// knows the earlier formats.
//
// It works on the document's JSON, after the MAC check and before strict decoding, and stores nothing. Package replica
// stores the result.
//
// Each format up to 14 only added optional fields, so nearly all content stays as it is. That includes the defaults
// that only a new CA stores, such as derivedNames and crossSigns: setting them would change what SVIDs contain.
//
//	Format  Added                                                             Releases that read no later one
//	3       replicas, the bundle key and rotations
//	4       migrations and federated bundles                                  0.1.0
//	5       machines, registrations and JWT keys                              0.2.0
//	6-8     deadlines, rows, SPIRE's bundle and last-seen times               0.3.0
//	9-11    each replica's longest lifetime, endorsements, ML-DSA and fleets  0.4.0
//	12      undo, the key history, and what fleets share                      0.5.0
//	13      cross-certificates                                                0.6.0, 0.7.0
//	14      nothing; it allows status records of version 4                    0.8.0
package migrate

import (
	"encoding/json"
	"fmt"
)

// Target is the format of a migrated document.
const Target = 14

const (
	oldest        = 3 // the oldest format that a release has written
	withLifetimes = 9 // the first format that has each replica's longest lifetime
)

// object is a JSON object whose other fields pass through unchanged.
type object map[string]json.RawMessage

// Document returns the JSON of a document in the format Target, given its JSON in a lower format.
func Document(raw []byte, format int) ([]byte, error) {
	if format < oldest {
		return nil, fmt.Errorf("no release has written a format below %d; create a new CA", oldest)
	}
	var doc object
	if err := json.Unmarshal(raw, &doc); err != nil {
		return nil, err
	}
	if format < withLifetimes {
		if err := boundLifetimes(doc); err != nil {
			return nil, err
		}
	}
	doc["format"] = fmt.Append(nil, Target)
	return json.Marshal(doc)
}

// get decodes a field, unless it is absent.
func (o object) get(name string, value any) error {
	if o[name] == nil {
		return nil
	}
	if err := json.Unmarshal(o[name], value); err != nil {
		return fmt.Errorf("field %s: %w", name, err)
	}
	return nil
}
