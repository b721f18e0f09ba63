// Package compare finds the requests whose decision differs between two policy sets, for each workload, port and peer.
//
// A decision can differ only where a changed rule matches, so requests are generated from the changed rules and the
// rules that overlap them. Peers that no matching rule tells apart are decided once. This is a search, not a proof that
// nothing else changes. A workload whose search reaches the step limit is reported as incomplete.
package compare
