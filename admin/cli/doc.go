// Package cli holds the flag, argument and exit code helpers that the commands share.
package cli
