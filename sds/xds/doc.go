// Package xds implements the server side of Envoy's xDS transport protocol, state of the world and delta, for any
// resource type.
//
// A Subscription holds the protocol state of one resource type on one stream: the subscribed names, what was sent for
// each, and the responses that await an ACK or NACK. It parses requests and builds responses. The service that owns it
// decides what each name resolves to and when it may be sent. A Pump runs the stream, and wakes it through a Hub when
// the service's data changes.
//
// go-control-plane's server and caches are not used, because the services need control over each send: SDS records an
// SVID on disk first, and both SDS and ECDS hold an update back until the proxy has acknowledged another stream's.
//
// Packages mesh/ads and mesh/wds do not use a Subscription, because they keep no state for each resource.
package xds
