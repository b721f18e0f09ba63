// Package policies reads policies from files and clusters, supplies them to agents, writes their statuses, and serves
// the admission webhook and the policy admin RPCs.
//
// Agents get nothing until every source has synced, because a partial set could lack a denial. Package policy decides
// what an object means.
package policies
