// Package process holds what the server, the agent and the commands share: the metrics and health endpoint, output
// helpers, the memory limit and shutdown handling.
package process
