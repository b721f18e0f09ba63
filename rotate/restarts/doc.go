// Package restarts evicts the pods that have asked for it, when what they loaded at their start is no longer enough.
//
// # Which pods need a restart
//
// A pod's spec tells which sources its containers read, and its status tells when they started. A source is a Secret of
// cert-manager, the roots in a volume or a ConfigMap, or the roots of Linkerd's proxy. A pod lags if it may have loaded
// a version that the current phase of a root rotation does not accept. It is restarted once all its sources have a
// version that the phase accepts, so one restart serves them all. A volume's program must reload its SVID by itself,
// because that is renewed far too often for restarts.
//
// Outside a rotation, a pod is restarted if a certificate that it loaded is revoked or about to expire, or if it may
// still trust a stolen root.
//
// All of this follows from the pods, the Certificates and the document, so a new leader continues where the pods are.
// The earlier versions of a Secret are the exception: each replica remembers those that it has seen. If the leader has
// not seen the version that a pod loaded, it assumes the worst, which can cost one restart more.
//
// # The pace
//
// An owner loses one pod at a time, and only while it has all its other pods and they are ready. The Eviction API
// applies the disruption budgets. A restart lasts until the owner is whole again, and only a few last at once. One that
// exceeds the timeout has failed, which pauses a planned rotation.
//
// Every replica follows the restarts and tries the next evictions as dry runs, so that each can tell what holds them up.
// Only the leader evicts.
//
// # After a theft
//
// A tenant can block its own restarts, and that must not keep a stolen root trusted. So once a rotation leaves absent
// consumers behind, it waits only for owners whose restarts make progress. The others are restarted when they can be.
package restarts
