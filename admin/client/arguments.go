package client

import (
	"encoding/hex"
	"fmt"
	"strings"

	"github.com/chancery-project/chancery/trust"
)

// This file reads the serials and SPIFFE IDs that an admin types, in a command or in the console.

// CleanSerial normalizes a hex serial as tools print it: in either case, with colons or with leading zeros.
func CleanSerial(s string) (string, error) {
	clean := strings.ToLower(strings.ReplaceAll(s, ":", ""))
	if len(clean)%2 == 1 {
		clean = "0" + clean
	}
	b, err := hex.DecodeString(clean)
	for len(b) > 1 && b[0] == 0 {
		b = b[1:]
	}
	if err != nil || len(b) == 0 || len(b) > 20 {
		return "", fmt.Errorf("invalid serial %q: expected up to 20 bytes in hex", s)
	}
	return hex.EncodeToString(b), nil
}

// IsID reports whether an argument is meant as a SPIFFE ID or as its path.
func IsID(arg string) bool { return strings.HasPrefix(arg, "spiffe:") || strings.HasPrefix(arg, "/") }

// FullID returns a SPIFFE ID as it is, and completes a path with a trust domain.
func FullID(arg, domain string) string {
	if strings.HasPrefix(arg, "/") {
		return "spiffe://" + domain + arg
	}
	return arg
}

// CheckID validates a SPIFFE ID or its path, which needs no server.
func CheckID(arg string) error {
	if !strings.HasPrefix(arg, "/") {
		_, err := trust.ParseID(arg)
		return err
	}
	if _, err := trust.ParseID("spiffe://trust-domain" + arg); err != nil {
		return fmt.Errorf("invalid path of a SPIFFE ID: %w", err)
	}
	return nil
}
