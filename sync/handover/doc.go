// Package handover makes a replica that cannot publish hand its agents over to one that can.
//
// It does not look for causes. A replica is behind once another has published a version of the authority document that
// it has not, and that has lasted for lagTime. Versions are ordered, so the replica with the newest one never hands
// over, and neither does any replica in an outage that stops them all.
//
// A replica learns what the others have published in two ways:
//
//   - Each ready replica tells the others directly (announce.go). A replica that has lost the store has no other
//     source.
//   - It reads their status records (lag.go). That works between replicas that cannot reach each other.
//
// A replica that is behind closes its streams, and turns away the calls that prefer a synced replica; see
// csr/outage.go. An agent that finds no other comes back, and is served. A load balancer may have sent it back by
// chance, so the replica closes its streams again, at growing intervals.
//
// The replica also reports that it is not ready, so that load balancers avoid it, but only while a ready replica keeps
// telling it. A status record does not show readiness, and the last ready replica must stay ready.
package handover
