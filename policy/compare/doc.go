// Package compare finds the requests whose decision differs between two policy sets, for each workload, port and peer.
//
// It tries requests generated from the rules of both sets, so it does not prove that nothing else changes. It reports
// when the rules generate too many requests to try.
package compare
