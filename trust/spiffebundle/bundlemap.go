package spiffebundle

import (
	"cmp"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"slices"

	"github.com/chancery-project/chancery/trust"
)

// Bounds of a bundle map.
const (
	MaxMapBytes   = 8 << 20
	MaxMapDomains = 1000
)

// ParseMap parses a bundle map and returns all its bundles, sorted by trust domain, or an error. Refresh hints are
// ignored (section 5.1.1).
func ParseMap(data []byte) ([]*Bundle, error) {
	bundles, err := parseMap(data)
	if err != nil {
		return nil, fmt.Errorf("SPIFFE bundle map: %.600s", err)
	}
	return bundles, nil
}

func parseMap(data []byte) ([]*Bundle, error) {
	if len(data) > MaxMapBytes {
		return nil, fmt.Errorf("too large: %d bytes (limit %d)", len(data), MaxMapBytes)
	}
	var doc struct {
		Domains jsontext.Value `json:"trust_domains"`
	}
	if err := object(data, &doc); err != nil { // refuses trust domains that occur twice
		return nil, err
	}
	if doc.Domains.Kind() != '{' {
		return nil, errors.New("missing trust_domains; expected an object that maps trust domain names to bundles")
	}
	var byName map[string]jsontext.Value
	if err := json.Unmarshal(doc.Domains, &byName); err != nil {
		return nil, err
	}
	if len(byName) > MaxMapDomains {
		return nil, fmt.Errorf("too many trust domains: %d (limit %d)", len(byName), MaxMapDomains)
	}
	bundles := make([]*Bundle, 0, len(byName))
	for name, data := range byName {
		td, err := trust.ParseDomain(name)
		if err != nil {
			return nil, fmt.Errorf("trust_domains: %w", err)
		}
		b, err := Parse(td, data)
		if err != nil {
			return nil, err
		}
		b.RefreshHint = 0
		bundles = append(bundles, b)
	}
	slices.SortFunc(bundles, func(x, y *Bundle) int { return cmp.Compare(x.Domain.String(), y.Domain.String()) })
	return bundles, nil
}

// MarshalMap returns a bundle map of bundles of different trust domains, without their refresh hints.
func MarshalMap(bundles ...*Bundle) ([]byte, error) {
	byName := map[string]jsontext.Value{}
	for _, b := range bundles {
		name := b.Domain.String()
		if _, twice := byName[name]; twice {
			return nil, fmt.Errorf("SPIFFE bundle map: trust domain %s occurs twice", name)
		}
		own := *b
		own.RefreshHint = 0
		data, err := own.Marshal()
		if err != nil {
			return nil, err
		}
		byName[name] = data
	}
	doc := struct {
		Domains map[string]jsontext.Value `json:"trust_domains"`
	}{byName}
	return json.Marshal(doc, json.Deterministic(true))
}
