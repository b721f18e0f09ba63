// Package envoy compiles one workload's policies for Envoy: HTTP and TCP filters in evaluation order (CUSTOM, tokens,
// AUDIT, DENY, ALLOW), the same filters as named ECDS extensions, and complete inbound listeners.
//
// policy.Effective.For has already dropped what a proxy cannot see. Anything else that Envoy cannot match exactly is an
// error. Access is never widened: requests that need an unusable provider are denied.
//
// An HTTP filter checks each request, but a network filter checks only new connections, so a policy change closes no
// connection.
package envoy
