// Package compat checks this tree against the last release: its Go API, and the files that its binary writes.
// test/tools/install.sh names the release and builds it.
package compat
