// Package ca issues certificates and CRLs: it defines profiles, issuers and the only path to a signature.
//
// Issuing has two steps. Prepare validates a request against a Profile, builds the to-be-signed bytes, lints them and
// writes the intent to the audit log. It returns a one-shot Token, whose bytes Issue signs. No other call signs, so
// every signature is preceded by validation, lints and a log entry.
//
//	token, err := issuer.Prepare(profile, ca.Request{ID: id, PublicKey: csr.PublicKey})
//	cert, err := issuer.Issue(ctx, token)
//
// For review before signing, Draft does all of Prepare except the log entry, and Draft.Prepare does the rest. CRLs take
// the same steps: DraftCRL, Draft.Prepare, IssueCRL.
//
// A certificate never outlives its profile's maximum or any certificate in its chain. Key types and IDs must match the
// profile, and nothing is signed while the log cannot be written. Package csr authenticates the callers.
package ca
