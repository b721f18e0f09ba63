// Package witness generates requests that distinguish policies: for each rule, some that match and some that narrowly
// miss. It also lists possible peers, the attributes that a request needs before it can be decided, and how a workload
// treats a token's claims.
//
// The requests serve to compare policy sets. They do not prove that two sets are equivalent.
package witness
