// Package rbac serves a workload's policies to Envoy as filter configurations, over ECDS v3 (state of the world, delta
// and fetch) on the agent's socket, and reports which proxies have acknowledged them.
//
// It fails closed: if no policies arrive, proxies get filters that deny everything. If policies do not compile, the
// previous ones stay in effect. A proxy that rejects a filter is sent a stricter one. An unknown name does not affect
// the others.
//
// The resource names follow. Append @PORT if the listener's port is not the workload's, and on a waypoint
// then /NAMESPACE/NAME for the Service.
//
//	chancery.http.custom, .ext_authz, .jwt, .audit, .deny, .allow    HTTP filters, in this order
//	chancery.tcp.custom, .ext_authz, .audit, .deny, .allow           network filters, in this order
//	chancery.tcp.close                                               closes connections; has no suffix
//
// A new filter applies only to new connections and requests. The package therefore also serves Envoy's access log
// service, to which proxies report those that are open, and closes the ones that the policies now deny.
//
// Envoy reports each open connection every 10 s, and a WebAssembly filter closes those that the agent names. Clients
// choose much of a report's size and content, so Envoy must not drop reports, and the agent decodes them one at a time
// as they arrive. Reports have no headers, so the agent remembers when each rule was added or removed, and closes the
// older requests that the change may forbid (history.go).
//
// Envoy applies each filter's update separately, so the package orders the updates (transition.go).
package rbac
