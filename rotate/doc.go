// Package rotate renews an SVID before it expires, and serves it with the current roots and CRLs.
//
// If a renewal fails or does not verify, the old SVID stays in use until it expires (invariant 7). The caller supplies
// the function that requests a certificate.
package rotate
