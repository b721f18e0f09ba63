// Package kuma tests Kuma's permissions for external services with a real API server, server, agents and Envoys.
package kuma
