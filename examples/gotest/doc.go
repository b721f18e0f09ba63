// Package gotest shows how to get identities in your own Go tests.
package gotest
