// Package bounds sends the worst requests that fit their limits to every RPC and HTTP route of a real server, agent and
// CSI driver, and checks their refusals, their memory and their logs. It also floods their listeners with idle
// connections, and an agent with streams that nobody reads.
package bounds
