package policy

import (
	"bytes"
	"encoding/json"
	"slices"
)

// linkerdOnly encodes RouteRule.LinkerdOnly. It is no field of its own, because agents of 0.8.0 reject unknown fields.
// A route that has this very condition is denied like any match with a query pattern.
var linkerdOnly = NamedValue{Name: "(needs Linkerd's proxy)", Value: Value{Type: Regex, Text: ".*"}}

type wireRule struct {
	Matches []RouteMatch `json:"matches,omitempty"`
}

// MarshalJSON implements json.Marshaler.
func (r RouteRule) MarshalJSON() ([]byte, error) {
	w := wireRule{r.Matches}
	if r.LinkerdOnly {
		w.Matches = make([]RouteMatch, max(len(r.Matches), 1))
		copy(w.Matches, r.Matches)
		for i := range w.Matches {
			w.Matches[i].Query = append(slices.Clip(w.Matches[i].Query), linkerdOnly)
		}
	}
	return json.Marshal(w)
}

// UnmarshalJSON implements json.Unmarshaler. It rejects unknown fields, as DecodeSet does.
func (r *RouteRule) UnmarshalJSON(data []byte) error {
	var w wireRule
	dec := json.NewDecoder(bytes.NewReader(data))
	dec.DisallowUnknownFields()
	if err := dec.Decode(&w); err != nil {
		return err
	}
	*r = RouteRule{Matches: w.Matches}
	for i := range r.Matches {
		m := &r.Matches[i]
		if at := slices.Index(m.Query, linkerdOnly); at >= 0 {
			r.LinkerdOnly = true
			m.Query = slices.Delete(m.Query, at, at+1)
		}
	}
	return nil
}
