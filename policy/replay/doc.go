// Package replay parses Envoy access logs and evaluates the logged requests against a policy set.
//
// It does not guess at what a line omits. It evaluates every value that could matter, and if the decisions differ, it
// reports the line as undetermined and names the missing fields.
package replay
