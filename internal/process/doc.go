// Package process holds what the server, the agent and the commands share: strict config decoding, the metrics and
// health endpoint, output helpers and shutdown handling.
package process
