package server

import (
	"crypto/tls"
	"fmt"
	"strings"
)

// TLSVersion is "1.2" or "1.3". YAML reads those as numbers unless they are quoted, so both forms are accepted.
type TLSVersion string

// UnmarshalJSON accepts any value; parse checks it.
func (v *TLSVersion) UnmarshalJSON(data []byte) error {
	*v = TLSVersion(strings.Trim(string(data), `"`))
	return nil
}

func (v TLSVersion) parse() (uint16, error) {
	switch v {
	case "", "null", "1.3":
		return tls.VersionTLS13, nil
	case "1.2":
		return tls.VersionTLS12, nil
	}
	return 0, fmt.Errorf("minTLSVersion: %.20q is invalid; use 1.2 or 1.3", v)
}
