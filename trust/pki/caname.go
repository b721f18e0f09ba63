package pki

import "fmt"

// CAName returns the common name of a CA certificate that Chancery signs. role is "root" or "issuer", for example. A
// parent recognizes its clusters' issuers by this form, so it must not change.
func CAName(role string, keyID []byte) string { return fmt.Sprintf("chancery %s %x", role, keyID[:6]) }
