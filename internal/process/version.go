package process

import "sync/atomic"

var version atomic.Pointer[string]

// SetVersion records the version of this binary, which only package main knows.
func SetVersion(v string) { version.Store(&v) }

// Version returns the version of this binary, or "" in a program that embeds Chancery.
func Version() string {
	if v := version.Load(); v != nil {
		return *v
	}
	return ""
}
