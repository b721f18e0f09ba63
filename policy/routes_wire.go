package policy

import (
	"encoding/json"
	"slices"
)

// linkerdOnly is a made-up query condition that encodes RouteRule.LinkerdOnly in JSON. A new field would not do,
// because agents of 0.9.0 reject unknown fields. Envoy cannot evaluate a query pattern, so those agents deny what the
// rule matches, as intended. A route that really has this condition is denied in the same way.
var linkerdOnly = NamedValue{Name: "(needs Linkerd's proxy)", Value: Value{Type: Regex, Text: ".*"}}

type wireRule struct {
	Matches []RouteMatch `json:"matches,omitempty"`
}

// MarshalJSON encodes the rule's matches, and adds linkerdOnly to each if LinkerdOnly is set. Filters are not sent.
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

// UnmarshalJSON reverses MarshalJSON.
func (r *RouteRule) UnmarshalJSON(data []byte) error {
	var w wireRule
	if err := json.Unmarshal(data, &w); err != nil {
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
