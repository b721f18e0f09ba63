// Package remote tests the chart with one CA for two clusters: the servers in one, and agents alone in the other.
package remote
